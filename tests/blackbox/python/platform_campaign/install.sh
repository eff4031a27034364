#!/bin/bash
# Installs, starts, reinstalls and removes both packages under systemd, and runs the image.
set -Eeuo pipefail
trap 'echo "failed: $BASH_COMMAND"; journalctl --no-pager --lines=30 --unit=corelane' ERR
config=/etc/corelane/server.properties

# The arguments run the binary.
serves_a_topic() {
    local options=(--bootstrap-server 127.0.0.1:9092 --timeout 120)
    "$@" topic create orders --partitions 1 "${options[@]}"
    echo hello | "$@" produce orders "${options[@]}"
    [[ $("$@" consume orders --until-end "${options[@]}") == hello ]]
}

# The arguments are the commands that install, reinstall and remove it.
try_package() {
    $1
    [[ $(stat --format='%U %G %a' $config) == 'root corelane 640' ]]
    [[ $(stat --format='%U %G %a' /var/lib/corelane) == 'corelane corelane 750' ]]
    [[ $(systemctl show --value --property=ActiveState corelane) == inactive ]]
    setpriv --reuid=corelane --regid=corelane --clear-groups \
        corelane format -t "$(corelane random-uuid)" -c $config >/dev/null
    systemctl enable --now corelane
    serves_a_topic corelane

    pid=$(systemctl show --value --property=MainPID corelane)
    echo '# An edit.' >>$config
    $2
    grep --quiet 'An edit' $config
    [[ -d /proc/$pid ]]

    $3
    [[ ! -e /proc/$pid && ! -e /usr/bin/corelane && -d /var/lib/corelane/data/orders-0 ]]
    rm -rf /var/lib/corelane /etc/corelane
    userdel corelane
    echo "passed: $1"
}

# The system's own packages were only unpacked.
dpkg() { command dpkg "$@" 2>&1 | grep --invert-match 'files list file'; }
podman() { command podman --cgroup-manager=cgroupfs --events-backend=none "$@"; }

try_package 'dpkg --install /corelane.deb' 'dpkg --install /corelane.deb' 'dpkg --purge corelane'

# RPM's database does not know Debian's libraries.
rpm --query --requires --package /corelane.rpm | grep --fixed-strings 'libc.so.6(GLIBC_2.34)(64bit)'
try_package 'rpm --install --nodeps /corelane.rpm' 'rpm --reinstall --nodeps /corelane.rpm' \
    'rpm --erase corelane'

podman load --quiet --input /image.tar
image=corelane:$(dpkg-deb --field /corelane.deb Version | tr '~' -)
podman run --detach --name=node --pull=never --network=host --log-driver=k8s-file \
    --read-only --cap-drop=all --security-opt=seccomp=/seccomp.json "$image"
trap 'echo "failed: $BASH_COMMAND"; podman logs --tail=30 node' ERR
until podman logs node 2>&1 | grep 'the broker is running'; do
    [[ $(podman inspect --format='{{.State.Running}}' node) == true ]]
    sleep 1
done
podman logs node 2>&1 | grep --only-matching backend=io_uring
serves_a_topic podman exec --interactive node corelane
# The chart's scripts and the health checks need these.
podman exec node bash -ec 'curl --version; getent ahosts localhost; test -s /usr/lib/ssl/cert.pem'
podman stop --time=120 node
[[ $(podman wait node) == 0 ]]
echo 'all checks passed'
