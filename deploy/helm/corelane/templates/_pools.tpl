{{/*
A pool is the pods of one StatefulSet: the brokers, or the dedicated controllers. Templates that
concern one take the root context with the further key `pool`.

`helm upgrade --reuse-values` keeps the values.yaml of the first install through every upgrade, so
each value that was added after the first chart needs its default in the templates too.
*/}}
{{- define "corelane.pools" -}}
- {{ include "corelane.brokers" . }}
{{- if include "corelane.isDedicated" . }}
- {{ include "corelane.controllers" . }}
{{- end }}
{{- end -}}

{{- define "corelane.isDedicated" -}}
{{- if (.Values.dedicatedControllers).enabled -}}true{{- end -}}
{{- end -}}

{{- define "corelane.brokers" -}}
{{- $storage := .Values.storage -}}
{{- $volumes := list -}}
{{- range $index := until (int ($storage.volumes | default 1)) -}}
{{- $name := ternary "data" (printf "data-%d" $index) (eq $index 0) -}}
{{- $volumes = append $volumes (dict "name" $name "size" $storage.size "className" $storage.className) -}}
{{- end -}}
{{- with ($storage.metadata).size -}}
{{- $volumes = append $volumes (dict "name" "metadata" "size" . "className" ($storage.metadata.className | default $storage.className)) -}}
{{- end -}}
{{- $pool := dict "name" (include "corelane.name" .) "app" "corelane" "isBroker" true "volumes" $volumes -}}
{{- merge $pool (pick .Values "replicas" "resources" "nodeSelector" "tolerations" "topologySpreadConstraints") | toJson -}}
{{- end -}}

{{/* The brokers' selector is immutable, so other pods need another application name. */}}
{{- define "corelane.controllers" -}}
{{- $own := .Values.dedicatedControllers -}}
{{- $size := required "dedicatedControllers.storage.size is required" ($own.storage).size -}}
{{- dict
  "name" (include "corelane.name" . | trunc 41 | trimSuffix "-" | printf "%s-controller")
  "app" "corelane-controller"
  "isBroker" false
  "replicas" .Values.controllers
  "volumes" (list (dict "name" "data" "size" $size "className" ($own.storage.className | default .Values.storage.className)))
  "resources" $own.resources
  "nodeSelector" ($own.nodeSelector | default .Values.nodeSelector)
  "tolerations" ($own.tolerations | default .Values.tolerations)
  "topologySpreadConstraints" $own.topologySpreadConstraints
  | toJson
-}}
{{- end -}}

{{/* A dedicated controller's id is these digits, followed by the index of its pod. */}}
{{- define "corelane.controllerIdPrefix" -}}900{{- end -}}

{{- define "corelane.voters" -}}
{{- $pool := include "corelane.pools" . | fromYamlArray | last -}}
{{- $domain := include "corelane.domain" (set (omit . "pool") "pool" $pool) -}}
{{- $prefix := ternary "" (include "corelane.controllerIdPrefix" .) $pool.isBroker -}}
{{- $voters := list -}}
{{- range $index := until (int .Values.controllers) -}}
{{- $voters = append $voters (printf "%s%d@%s-%d.%s:9093" $prefix $index $pool.name $index $domain) -}}
{{- end -}}
{{- join "," $voters -}}
{{- end -}}
