#!/bin/bash
# Sets broker.rack to the label $1 of the machine $MACHINE.
set -euo pipefail
server=kubernetes.default.svc access=/var/run/api-access
object=$(curl --fail --silent --show-error --max-time 10 --retry 5 --retry-all-errors \
    --cacert "$access/ca.crt" --header @- "https://$server/api/v1/nodes/$MACHINE?pretty=false" \
    <<<"Authorization: Bearer $(<"$access/token")")
# Labels contain no quotes or braces.
labels=${object#*\"labels\":\{}
if [[ ${labels%%\}*} =~ \""$1"\":\"([^\"]+)\" ]]; then
    echo "broker.rack=${BASH_REMATCH[1]}" >/mnt/shared/config/server.properties
else
    echo "The machine $MACHINE has no label $1. Add it, or change rack.nodeLabel." >&2
    exit 1
fi
