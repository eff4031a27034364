{{/* What the pods of the nodes and of the removal check have in common. */}}

{{- define "corelane.podMetadata" -}}
{{- include "corelane.checkLabels" .Values.podLabels -}}
labels: {{- merge (dict) (.Values.podLabels | default dict) (include "corelane.labels" . | fromYaml) | toYaml | nindent 2 }}
{{- with .Values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "corelane.podSpec" -}}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" .Values.seccompProfile -}}
{{- if not .Values.arbitraryUser -}}
{{- $security = merge $security (dict "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000) -}}
{{- end -}}
{{- range $key, $value := .Values.podSecurityContext -}}
{{- $_ := set $security $key $value -}}
{{- end -}}
automountServiceAccountToken: false
# A Service named kafka would add KAFKA_* variables.
enableServiceLinks: false
securityContext: {{- toYaml $security | nindent 2 }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .pool.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .pool.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "corelane.container" -}}
image: "{{ .Values.image.repository }}:{{ include "corelane.text" (.Values.image.tag | default .Chart.AppVersion) }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{- define "corelane.volumes" -}}
{{- with .Values.secretName }}
- {name: secrets, secret: {secretName: {{ . | quote }}}}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "corelane.mounts" -}}
{{- if .Values.secretName }}
- {name: secrets, mountPath: /etc/kafka/secrets, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
{{- if regexMatch "^(data(-[0-9]+)?|metadata)$" .name }}
{{- fail (printf "extraVolumeMounts cannot use the name %s, which belongs to storage" .name) }}
{{- end }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* Takes the context and a script's name. Kubernetes turns $$ in a command into $. */}}
{{- define "corelane.command" -}}
{{- $script := (first .).Files.Get (printf "scripts/%s.sh" (last .)) -}}
{{- list "bash" "-c" (replace "$" "$$" $script) (last .) | toJson -}}
{{- end -}}

{{- define "corelane.createsAccount" -}}
{{- if or (.Values.serviceAccount).create (and (.Values.rack).enabled (not (.Values.serviceAccount).name)) -}}true{{- end -}}
{{- end -}}

{{/* Empty for the namespace's default account. */}}
{{- define "corelane.account" -}}
{{- (.Values.serviceAccount).name | default (and (include "corelane.createsAccount" .) (include "corelane.name" .)) -}}
{{- end -}}
