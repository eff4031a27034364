#!/bin/bash
# The preStop hook. Kubernetes discards a hook's output, so it goes to the node's log.
set -o pipefail
log=/proc/1/fd/2
true >>"$log" || log=/dev/null
corelane cluster safe-stop --pid 1 "$@" 2>&1 | while IFS= read -r line; do
    TZ=UTC printf -v now '%(%FT%TZ)T' -1
    if [[ $CORELANE_LOG_FORMAT == json ]]; then
        line=${line//[[:cntrl:]]/ }
        line=${line//\\/"\\\\"}
        printf \
            '{"timestamp":"%s","level":"INFO","fields":{"message":"%s"},"target":"safe-stop"}\n' \
            "$now" "${line//\"/\\\"}"
    else
        printf '%s  INFO safe-stop: %s\n' "$now" "$line"
    fi
done >>"$log"
