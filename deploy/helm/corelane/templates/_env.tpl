{{/*
The container's variables. Kubernetes expands $(NAME) only from earlier variables, and otherwise
keeps the text, which could become a password. So the configs that refer to `env` follow it, the
others precede it, and every reference is checked.
*/}}
{{- define "corelane.env" -}}
{{- $index := ternary "KAFKA_NODE_ID" "POD_INDEX" .pool.isBroker -}}
{{- $fields := dict "POD_NAME" "metadata.name" $index "metadata.labels['apps.kubernetes.io/pod-index']" -}}
{{- $early := list -}}
{{- if .pool.isCheck -}}
{{- /* The removal check uses the credentials of the first broker. */ -}}
{{- $fields = dict -}}
{{- $early = list (dict "name" "POD_NAME" "value" (printf "%s-0" .pool.name)) (dict "name" $index "value" "0") -}}
{{- end -}}
{{- if include "corelane.hasExternal" . -}}
{{- $_ := set $fields "HOST_IP" "status.hostIP" -}}
{{- end -}}
{{- range $name, $path := $fields -}}
{{- $early = append $early (dict "name" $name "valueFrom" (dict "fieldRef" (dict "fieldPath" $path))) -}}
{{- end -}}
{{- if not .pool.isBroker -}}
{{- $early = append $early (dict "name" "KAFKA_NODE_ID" "value" (printf "%s$(POD_INDEX)" (include "corelane.controllerIdPrefix" .))) -}}
{{- end -}}
{{- $early = append $early (dict "name" "CLUSTER_ID" "value" (include "corelane.clusterId" .)) -}}
{{- $early = append $early (dict "name" "CORELANE_LOG_FORMAT" "value" .Values.logFormat) -}}
{{- $late := list -}}
{{- range $setting := include "corelane.settings" . | fromYamlArray -}}
{{- $isLate := false -}}
{{- range $.Values.env -}}
{{- $isLate = or $isLate (contains (printf "$(%s)" .name) $setting.value) -}}
{{- end -}}
{{- if $isLate -}}
{{- $late = append $late $setting -}}
{{- else -}}
{{- $early = append $early $setting -}}
{{- end -}}
{{- end -}}
{{- $all := concat $early (.Values.env | default list) $late -}}
{{- $defined := dict "KUBERNETES_SERVICE_HOST" true "KUBERNETES_SERVICE_PORT" true -}}
{{- range $all -}}
{{- include "corelane.checkReferences" (list .name (toString .value) $defined) -}}
{{- if not (or (dig "valueFrom" "secretKeyRef" "optional" false .) (dig "valueFrom" "configMapKeyRef" "optional" false .)) -}}
{{- $_ := set $defined .name true -}}
{{- end -}}
{{- end -}}
{{- range include "corelane.args" . | fromJsonArray -}}
{{- include "corelane.checkReferences" (list "an argument" . $defined) -}}
{{- end -}}
{{- toYaml $all -}}
{{- end -}}

{{/* Takes a description, a text and the defined variables. $$ is an escaped dollar sign. */}}
{{- define "corelane.checkReferences" -}}
{{- range regexFindAll "\\$\\$|\\$\\([^)]*\\)" (index . 1) -1 -}}
{{- if not (or (eq . "$$") (hasKey (index $ 2) (trimPrefix "$(" . | trimSuffix ")"))) -}}
{{- fail (printf "%s refers to %s, which is optional or not defined before it. Define it in env, or write $$( for a literal $(" (index $ 0) .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
