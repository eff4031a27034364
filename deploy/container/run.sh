#!/bin/bash
# /etc/kafka/docker/run, with which Testcontainers starts Kafka's image. It runs a node, and adds
# the log line that Testcontainers waits for. deploy/Dockerfile has a copy without the comments.

# The node must report its start at every log level.
levels=${CORELANE_LOG:-${KAFKA_LOG4J_ROOT_LOGLEVEL:-info}},broker::cluster::lifecycle=info
# This script outlives the node, so that the container does not end before the last lines are out.
exec 3< <(CORELANE_LOG=$levels exec corelane container "$@" 2>&1)
node=$!
trap "kill \$node" INT TERM
while IFS= read -r line <&3; do
    printf "%s\n" "$line"
    [[ $line != *"the broker is running"* ]] || echo "Transitioning from RECOVERY to RUNNING"
done >&2
wait "$node"
