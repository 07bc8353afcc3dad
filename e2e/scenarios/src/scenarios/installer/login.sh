#!/bin/sh
# Runs $COMMANDS as a user without privileges, who sees neither the checkout nor any build, and has a strict umask.
# It needs its own mount namespace.
set -eu
mount --types tmpfs none /mnt
mkdir /mnt/basalt /mnt/home /mnt/bin
mount --bind "$SHARE" /mnt/basalt
mount --bind . /mnt/home
for program in bash gzip sed tar; do
    ln --symbolic "$(command -v "$program")" /mnt/bin
done
cd /mnt/home
for hidden in "$CHECKOUT" "$CACHE" "$TARGET"; do
    [ ! -d "$hidden" ] || mount --types tmpfs none "$hidden"
done
umask 077
exec setpriv --reuid="$ID" --regid="$ID" --clear-groups \
    env --ignore-environment HOME=/mnt/home PATH=/mnt/bin bash -e -c "$COMMANDS"
