#!/usr/bin/env bash
# Cargo runs this in place of rustc. Clippy compiles the test programs, and rustc everything else.
# dash would drop Cargo's variables that have a hyphen in their name.
for argument; do
    [ "$argument" != --test ] || exec clippy-driver "$@"
done
exec "$@"
