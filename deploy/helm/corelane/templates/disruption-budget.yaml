{{- range $pool := include "corelane.pools" . | fromYamlArray }}
{{- with set (omit $ "pool") "pool" $pool }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $pool.name }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "corelane.selector" . | nindent 6 }}
{{- end }}
{{- end }}
