#!/bin/busybox sh
# shellcheck shell=dash
# The first process of a guest. It checks the kernel, mounts the disks and runs the command.
set -eu
trap 'poweroff -f' EXIT
/bin/busybox --install -s /bin
read -r version page_kib now command </parameters

mkdir -p /dev /etc /mnt/ext4 /mnt/xfs /proc /sys /tmp
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
uname -r | grep "^$version\."
grep -m 1 "^KernelPageSize: *$page_kib kB" /proc/self/smaps

for module in /modules/*.ko; do
    insmod "$module"
done
mount -t ext4 /dev/vda /mnt/ext4
mount -t xfs /dev/vdb /mnt/xfs
date -s "@$now" >/dev/null
ip link set lo up
hostname localhost
eval "$command"
