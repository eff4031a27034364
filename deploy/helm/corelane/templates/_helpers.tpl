{{/* Short enough for the suffixes of pod names and revision labels. */}}
{{- define "corelane.name" -}}
{{- $name := ternary .Release.Name (printf "%s-corelane" .Release.Name) (contains "corelane" .Release.Name) -}}
{{- $name | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "corelane.selector" -}}
app.kubernetes.io/name: corelane
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "corelane.labels" -}}
{{ include "corelane.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The domain of the pods' names. */}}
{{- define "corelane.domain" -}}
{{ include "corelane.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "corelane.clusterId" -}}
{{- $derived := printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 16 | b64enc | trunc 22 -}}
{{- .Values.clusterId | default $derived -}}
{{- end -}}

{{/* A value as text. toJson keeps a large number out of exponent notation. */}}
{{- define "corelane.text" -}}
{{- ternary . (toJson .) (kindIs "string" .) -}}
{{- end -}}

{{/* The broker configs as a list of variables, except those that `env` sets. */}}
{{- define "corelane.settings" -}}
{{- if lt (int .Values.replicas) (int .Values.controllers) -}}
{{- fail "replicas must be at least controllers. For one or two nodes, also set controllers=1" -}}
{{- end -}}
{{- range list "node.id" "broker.id" -}}
{{- if and (hasKey $.Values.config .) (gt (int $.Values.replicas) 1) -}}
{{- fail (printf "remove %s from config: a node's id is the index of its pod" .) -}}
{{- end -}}
{{- end -}}
{{- $domain := include "corelane.domain" . -}}
{{- $voters := list -}}
{{- range $id := until (int .Values.controllers) -}}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9093" $id (include "corelane.name" $) $id $domain) -}}
{{- end -}}
{{- $replicas := min 3 .Values.replicas -}}
{{- $inSync := ternary 2 1 (eq $replicas 3) -}}
{{- $settings := dict
  "process.roles" "broker,controller"
  "controller.quorum.voters" (join "," $voters)
  "listeners" "CLIENT://:9092,CONTROLLER://:9093"
  "advertised.listeners" (printf "CLIENT://$(POD_NAME).%s:9092,CONTROLLER://$(POD_NAME).%s:9093" $domain $domain)
  "controller.listener.names" "CONTROLLER"
  "inter.broker.listener.name" "CLIENT"
  "listener.security.protocol.map" "CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT"
  "log.dirs" "/var/lib/kafka/data/logs"
  "default.replication.factor" $replicas
  "offsets.topic.replication.factor" $replicas
  "transaction.state.log.replication.factor" $replicas
  "min.insync.replicas" $inSync
  "transaction.state.log.min.isr" $inSync
  "share.coordinator.state.topic.replication.factor" $replicas
  "share.coordinator.state.topic.min.isr" $inSync
  "corelane.admin.listener" ":9404"
-}}
{{- range $key, $value := .Values.config -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- $taken := list -}}
{{- range .Values.env -}}
{{- $taken = append $taken .name -}}
{{- end -}}
{{- if include "corelane.hasExternal" . -}}
{{- if or (has "KAFKA_LISTENERS" $taken) (has "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP" $taken) -}}
{{- fail "with external.brokers, set listeners and listener.security.protocol.map in config, not in env" -}}
{{- end -}}
{{- $protocol := required "external.protocol is required with external.brokers" .Values.external.protocol -}}
{{- range $key, $entry := dict "listeners" "EXTERNAL://:9094" "listener.security.protocol.map" (printf "EXTERNAL:%s" $protocol) -}}
{{- if regexMatch "(?i)(^|,)\\s*EXTERNAL\\s*:" (get $settings $key) -}}
{{- fail (printf "remove EXTERNAL from %s: external.brokers adds it" $key) -}}
{{- end -}}
{{- $_ := set $settings $key (printf "%s,%s" (get $settings $key) $entry) -}}
{{- end -}}
{{- end -}}
{{- range $key, $value := $settings }}
{{- $variable := $key | replace "_" "__" | replace "-" "___" | replace "." "_" | upper | printf "KAFKA_%s" }}
{{- if not (has $variable $taken) }}
- name: {{ $variable }}
  value: {{ include "corelane.text" $value | replace "\\" "\\\\" | quote }}
{{- end }}
{{- end -}}
{{- end -}}

{{/* Empty without external access. `helm upgrade --reuse-values` can lack the key `external`. */}}
{{- define "corelane.hasExternal" -}}
{{- if (.Values.external).brokers -}}true{{- end -}}
{{- end -}}

{{/* The container's arguments, as JSON. */}}
{{- define "corelane.args" -}}
{{- $args := list "container" "--broker-unless-voter" -}}
{{- range $id, $broker := (.Values.external).brokers -}}
{{- $host := $broker.host | default "$(HOST_IP)" -}}
{{- $args = append $args (printf "--advertise=%d=EXTERNAL://%s:%d" $id $host (int $broker.port)) -}}
{{- end -}}
{{- concat $args .Values.extraArgs | toJson -}}
{{- end -}}
