#!/bin/bash
# Arguments: the new number of brokers, the names of which one must exist for the check to apply
# (empty if it always does), and the arguments of a broker.
replicas=$1 names=$2
shift 2
applies() {
    for name in $names; do
        getent ahosts "$name" >/dev/null && return
    done
    # A failure of DNS does not show that they are gone.
    [[ -z $names ]] || ! getent ahosts kubernetes.default.svc >/dev/null
}
if ! applies; then
    echo "This change removes no running broker."
elif ! corelane "$@" "--check-removal=$replicas"; then
    echo "Refusing to shrink to $replicas brokers. First run 'corelane cluster decommission' for" \
        "the ids from $replicas on. To skip this check, pass --no-hooks or set removalCheck=never."
    exit 1
fi
