#!/bin/sh
# Returns the name of the Pod for every HTTP request to port 8080.
if [ "${1:-}" != answer ]; then exec socat TCP-LISTEN:8080,fork,reuseaddr EXEC:"$0 answer"; fi
# The whole request must be read, or the connection would be reset.
while read -r line && [ "$line" != "$(printf '\r')" ] && [ -n "$line" ]; do :; done
# shellcheck disable=SC3028 # The container runtime sets the variable.
printf 'HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\n%s\n' "$HOSTNAME"
