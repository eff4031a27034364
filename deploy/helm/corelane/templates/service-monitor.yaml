{{- if (.Values.serviceMonitor).enabled }}
{{- $monitor := .Values.serviceMonitor }}
{{- $name := include "corelane.name" . }}
{{- $endpoint := merge (deepCopy ($monitor.endpoint | default dict)) (dict "port" "admin" "scheme" (include "corelane.adminScheme" .)) }}
{{- /* The alerts take a job for a cluster. A pod keeps its name, but not its address. */}}
{{- $relabelings := list
  (dict "action" "replace" "targetLabel" "job" "replacement" (printf "%s/%s" .Release.Namespace $name))
  (dict "action" "replace" "targetLabel" "instance" "sourceLabels" (list "__meta_kubernetes_pod_name"))
}}
{{- $_ := set $endpoint "relabelings" (concat $relabelings ($endpoint.relabelings | default list)) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- merge (dict) ($monitor.labels | default dict) (include "corelane.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  # The headless Services, which also list unready pods.
  selector:
    matchLabels:
      corelane/nodes-of: {{ $name }}
  endpoints: {{- list $endpoint | toYaml | nindent 4 }}
{{- end }}
