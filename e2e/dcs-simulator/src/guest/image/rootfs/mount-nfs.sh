#!/bin/sh
# The shares of a simulated site are directories of the host. The arguments are SERVER:/PATH and the mount point.
exec mount --bind "/run/shares/$1" "$2"
