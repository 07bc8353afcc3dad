#!/bin/sh
# The node plugin starts each program through `timeout`. This wraps that command, so that the plugin is killed once after
# `mount` and once after `umount`.
set -eu
cp /usr/bin/timeout /var/tmp/timeout
cat > /var/tmp/wrapper << 'END'
#!/bin/sh
/var/tmp/timeout "$@" || exit
if grep --quiet basalt-dcs-node "/proc/$PPID/comm" && rm "/run/kill-after-$2" 2> /dev/null; then
    kill -KILL "$PPID"
fi
END
chmod +x /var/tmp/wrapper
touch /run/kill-after-mount /run/kill-after-umount
mount --bind /var/tmp/wrapper /usr/bin/timeout
