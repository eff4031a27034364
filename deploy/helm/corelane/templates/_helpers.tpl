{{/* Short enough for the suffixes of pod names and revision labels. */}}
{{- define "corelane.name" -}}
{{- $name := ternary .Release.Name (printf "%s-corelane" .Release.Name) (contains "corelane" .Release.Name) -}}
{{- $name | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "corelane.selector" -}}
app.kubernetes.io/name: {{ (.pool).app | default "corelane" }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "corelane.labels" -}}
{{ include "corelane.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{- include "corelane.checkLabels" . }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "corelane.checkLabels" -}}
{{- range $key, $_ := . -}}
{{- if regexMatch "^(app.kubernetes.io/(name|instance|version|managed-by)$|corelane/)" $key -}}
{{- fail (printf "the chart sets the label %s itself" $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "corelane.adminScheme" -}}
{{- ternary "https" "http" (eq (get .Values.config "corelane.admin.tls.enable" | toString | lower) "true") -}}
{{- end -}}

{{/* The domain of the pods' names. */}}
{{- define "corelane.domain" -}}
{{ .pool.name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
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
{{- include "corelane.checkSettings" . -}}
{{- $domain := include "corelane.domain" . -}}
{{- $replicas := min 3 .Values.replicas -}}
{{- $inSync := ternary 2 1 (eq $replicas 3) -}}
{{- $settings := dict
  "process.roles" "broker,controller"
  "controller.quorum.voters" (include "corelane.voters" .)
  "listeners" "CLIENT://:9092,CONTROLLER://:9093"
  "advertised.listeners" (printf "CLIENT://$(POD_NAME).%s:9092,CONTROLLER://$(POD_NAME).%s:9093" $domain $domain)
  "controller.listener.names" "CONTROLLER"
  "inter.broker.listener.name" "CLIENT"
  "listener.security.protocol.map" "CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT"
  "default.replication.factor" $replicas
  "offsets.topic.replication.factor" $replicas
  "transaction.state.log.replication.factor" $replicas
  "min.insync.replicas" $inSync
  "transaction.state.log.min.isr" $inSync
  "share.coordinator.state.topic.replication.factor" $replicas
  "share.coordinator.state.topic.min.isr" $inSync
  "corelane.admin.listener" ":9404"
-}}
{{- range .pool.volumes -}}
{{- $key := ternary "metadata.log.dir" "log.dirs" (eq .name "metadata") -}}
{{- $_ := set $settings $key (printf "%s,/var/lib/kafka/%s/logs" (get $settings $key) .name | trimPrefix ",") -}}
{{- end -}}
{{- range $key, $value := .Values.config -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- if not .pool.isBroker -}}
{{- include "corelane.dropBrokerRole" $settings -}}
{{- range $key, $value := .Values.dedicatedControllers.config -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- end -}}
{{- $taken := list -}}
{{- range .Values.env -}}
{{- $taken = append $taken .name -}}
{{- end -}}
{{- if and .pool.isBroker (include "corelane.hasExternal" .) -}}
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

{{/* Changes the given settings into those of a dedicated controller. */}}
{{- define "corelane.dropBrokerRole" -}}
{{- $_ := set . "process.roles" "controller" -}}
{{- $names := get . "controller.listener.names" | nospace | upper | splitList "," -}}
{{- range $key := list "listeners" "advertised.listeners" -}}
{{- $kept := list -}}
{{- range get $ $key | nospace | splitList "," -}}
{{- if has (splitList ":" . | first | upper) $names -}}
{{- $kept = append $kept . -}}
{{- end -}}
{{- end -}}
{{- $_ := set $ $key (join "," $kept) -}}
{{- end -}}
{{- end -}}

{{/* Rejects settings that would defeat another value. */}}
{{- define "corelane.checkSettings" -}}
{{- $isDedicated := include "corelane.isDedicated" . -}}
{{- if and (not $isDedicated) (lt (int .Values.replicas) (int .Values.controllers)) -}}
{{- fail "replicas must be at least controllers. For one or two nodes, also set controllers=1" -}}
{{- end -}}
{{- range list "node.id" "broker.id" -}}
{{- if and (hasKey $.Values.config .) (or $isDedicated (gt (int $.Values.replicas) 1)) -}}
{{- fail (printf "remove %s from config: a node's id is the index of its pod" .) -}}
{{- end -}}
{{- end -}}
{{- $given := keys .Values.config -}}
{{- range .Values.env -}}
{{- if and $isDedicated (regexMatch "^KAFKA_((ADVERTISED_)?LISTENERS|PROCESS_ROLES|NODE_ID)$" .name) -}}
{{- fail (printf "remove %s from env: it differs between brokers and dedicated controllers" .name) -}}
{{- end -}}
{{- if hasPrefix "KAFKA_" .name -}}
{{- $given = append $given (trimPrefix "KAFKA_" .name | lower | replace "_" ".") -}}
{{- end -}}
{{- end -}}
{{- range list
  (list "broker.rack" "rack.enabled" (.Values.rack).enabled)
  (list "log.dirs" "storage.volumes" (gt (int .Values.storage.volumes) 1))
  (list "metadata.log.dir" "storage.metadata" (.Values.storage.metadata).size)
-}}
{{- if and (last .) (has (first .) $given) -}}
{{- fail (printf "remove %s from config and env: %s sets it" (first .) (index . 1)) -}}
{{- end -}}
{{- end -}}
{{- $hasFile := regexMatch "\"(-c|--config|/mnt/shared/config)" (list .Values.extraArgs .Values.extraVolumeMounts | toJson) -}}
{{- if and (.Values.rack).enabled $hasFile -}}
{{- fail "rack.enabled provides the node's properties file. Move the settings of yours to config" -}}
{{- end -}}
{{- end -}}

{{/* Empty without external access. `helm upgrade --reuse-values` can lack the key `external`. */}}
{{- define "corelane.hasExternal" -}}
{{- if (.Values.external).brokers -}}true{{- end -}}
{{- end -}}

{{/* The container's arguments, as JSON. */}}
{{- define "corelane.args" -}}
{{- $args := list "container" -}}
{{- if .pool.isBroker -}}
{{- $args = append $args "--broker-unless-voter" -}}
{{- range $id, $broker := (.Values.external).brokers -}}
{{- $host := $broker.host | default "$(HOST_IP)" -}}
{{- $args = append $args (printf "--advertise=%d=EXTERNAL://%s:%d" $id $host (int $broker.port)) -}}
{{- end -}}
{{- end -}}
{{- concat $args .Values.extraArgs | toJson -}}
{{- end -}}
