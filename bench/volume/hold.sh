# Reads the path of an image, prints the name of its loop device, and holds that device and the
# mount namespace until the input ends.
set -e
# Ctrl-C signals the whole process group.
trap '' INT TERM HUP PIPE
echo ready
read -r image
device=$(losetup --find --show --direct-io=on "$image")
# The kernel defers the detachment of an open device until its last user has closed it.
exec 3<"$device"
losetup --detach "$device"

name=${device#/dev/}
queue=/sys/block/$name/queue
# These settings would persist for the device's next user.
restore='set +e'
trap 'eval "$restore"' EXIT
configure() {
    restore="$restore; echo '$(cat "$queue/$1")' >$queue/$1"
    echo "$2" >"$queue/$1"
}
configure max_sectors_kb 256
configure read_ahead_kb 128
# A cloud's volume has no volatile cache.
configure write_cache 'write through'
echo "$name"
read -r _
