#!/bin/busybox sh
# shellcheck shell=dash
# Three unprivileged nodes with TLS. Arguments: the expected I/O backend, and the number of machines
# that have run this script on the same disks.
set -eu
backend=$1 earlier_boots=$2
records_per_boot=600
trap 'tail -n 25 /tmp/*.log' EXIT

configure() {
    cat - tls.properties >"$1.properties" <<END
node.id=$1
process.roles=broker,controller
log.dirs=/mnt/$2/node-$1
listeners=SSL://127.0.0.1:${1}092,CONTROLLER://127.0.0.1:${1}093
inter.broker.listener.name=SSL
controller.listener.names=CONTROLLER
listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT
controller.quorum.voters=1@127.0.0.1:1093,2@127.0.0.1:2093,3@127.0.0.1:3093
ssl.keystore.type=PEM
ssl.keystore.location=/tmp/keystore.pem
default.replication.factor=3
min.insync.replicas=2
offsets.topic.num.partitions=2
corelane.shards=2
# An emulated machine is many times slower.
broker.session.timeout.ms=30000
controller.quorum.election.timeout.ms=4000
controller.quorum.fetch.timeout.ms=15000
controller.quorum.request.timeout.ms=15000
END
    if [ "$earlier_boots" = 0 ]; then
        su node -c "corelane format -t cGxhdGZvcm0tY2x1c3Rlcg -c $1.properties" >/dev/null
    fi
}

start() {
    su node -c "exec corelane start $1.properties" >"$1.log" 2>&1 &
    echo $! >"$1.pid"
}

await() {
    deadline=$(($(date +%s) + 300))
    until "$@" >await.log 2>&1; do
        [ "$(date +%s)" -lt $deadline ] || { echo "timed out: $*"; exit 1; }
        sleep 1
    done
}

await_health() {
    for id in 1 2 3; do
        await grep 'the broker is running' $id.log
    done
    await corelane cluster status
}

# Prints the keyed records from $1 to $2. Their lengths vary, so batches end anywhere in a page.
records() {
    seq "$1" "$2" | awk '{ v = $1; while (length(v) < $1 * 37 % 3000) v = v "-" v; print $1 "=" v }'
}

# Reads from the disks, and expects exactly the records up to $1.
verify() {
    echo 3 >/proc/sys/vm/drop_caches
    corelane consume kept --until-end --fields key,value --separator = --timeout 120 \
        >found 2>consume.log
    records 1 "$1" >expected
    sort -n found | cmp - expected
    echo "read $1 records $2"
}

cd /tmp
echo 'node:x:1000:1000::/tmp:/bin/sh' >/etc/passwd
echo '127.0.0.1 localhost' >/etc/hosts
chown node /mnt/ext4 /mnt/xfs
cat /key.pem /certificate.pem >keystore.pem
printf 'ssl.truststore.type=PEM\nssl.truststore.location=/certificate.pem\n' >tls.properties
echo security.protocol=SSL | cat - tls.properties >client.properties
export CORELANE_BOOTSTRAP_SERVER=127.0.0.1:1092 CORELANE_COMMAND_CONFIG=/tmp/client.properties
/lib64/libc.so.6 | grep 'version 2\.34'
corelane --version

configure 1 xfs
configure 2 ext4
configure 3 xfs
start 1
start 2
start 3
await_health
grep -o "backend=$backend" 1.log

count=$((earlier_boots * records_per_boot))
if [ $count = 0 ]; then
    corelane topic create kept --partitions 6 --config flush.messages=1 --timeout 120
else
    verify $count 'of the earlier machines'
fi
for codec in none zstd; do
    corelane bench --verify --idempotence --compression $codec --partitions 6 --producers 2 \
        --consumers 2 --rate 100 --warmup 0 --duration 5 --timeout 120 --quiet >bench.log 2>&1
    echo "verified a load with compression $codec"
done

kill -KILL "$(cat 3.pid)"
wait "$(cat 3.pid)" || true
records $((count + 1)) $((count + records_per_boot)) |
    corelane produce kept --key-separator = --timeout 120 2>produce.log
start 3
await_health
kill -TERM "$(cat 2.pid)"
wait "$(cat 2.pid)"
verify $((count + records_per_boot)) 'after a kill and a stop'

trap - EXIT
echo 'all checks passed'
# A shutdown would write the page cache back.
exec sleep 60
