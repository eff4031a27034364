{{- /*
An upgrade gets the check only if it shrinks the cluster, so nothing can hold up any other. A
rollback runs the hooks that were stored with its target, so that Job decides by DNS when it runs.
*/}}
{{- $mode := .Values.removalCheck | default "auto" }}
{{- $namespace := .Release.Namespace }}
{{- $pool := merge (dict "app" "corelane-removal-check" "isCheck" true) (include "corelane.brokers" . | fromJson) }}
{{- $replicas := int .Values.replicas }}
{{- with and (ne $mode "never") (set (omit . "pool") "pool" $pool) }}
{{- $context := . }}
{{- $removed := list }}
{{- range $offset := until 10 }}
{{- $removed = append $removed (printf "%s-%d.%s." $pool.name (add $replicas $offset) (include "corelane.domain" $context)) }}
{{- end }}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace $pool.name }}
{{- $jobs := list }}
{{- if or (gt (int ($live.spec).replicas) $replicas) (and (not $live) (lookup "v1" "Pod" $namespace (printf "%s-%d" $pool.name $replicas))) }}
{{- $jobs = append $jobs (dict "name" "removal-check" "hook" "pre-upgrade" "hosts" list) }}
{{- else if eq $mode "always" }}
{{- $jobs = append $jobs (dict "name" "removal-check" "hook" "pre-upgrade" "hosts" $removed) }}
{{- end }}
{{- /* A list is empty only under `helm template`, whose output may be applied as it is. */}}
{{- if or $live (lookup "apps/v1" "StatefulSet" $namespace "") }}
{{- $jobs = append $jobs (dict "name" "rollback-check" "hook" "pre-rollback" "hosts" $removed) }}
{{- end }}
{{- range $job := $jobs }}
{{- with $context }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $pool.name | trunc 48 | trimSuffix "-" }}-{{ $job.name }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $job.hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- include "corelane.podMetadata" . | nindent 6 }}
    spec:
      {{- include "corelane.podSpec" . | nindent 6 }}
      {{- /* A hook runs before the chart's own account is created. */}}
      {{- $account := include "corelane.account" . }}
      {{- if and $account (or (not (include "corelane.createsAccount" .)) (lookup "v1" "ServiceAccount" $namespace $account)) }}
      serviceAccountName: {{ $account | quote }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "corelane.container" . | nindent 10 }}
          command: {{ include "corelane.command" (list . "check-removal") }}
          args: {{ concat (list (toString $replicas) (join " " $job.hosts)) (include "corelane.args" . | fromJsonArray) | toJson }}
          env: {{- include "corelane.env" . | nindent 12 }}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {cpu: 500m, memory: 512Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with include "corelane.mounts" . }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- with include "corelane.volumes" . }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
