{{/*
The volume claims of a pool, and the checks against what is installed. `lookup` finds nothing under
`helm template`. Kubernetes then still rejects any change of the claim templates.
*/}}
{{- define "corelane.claimTemplates" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .pool.name -}}
{{- $sizes := dict -}}
{{- range ($live.spec).volumeClaimTemplates -}}
{{- $_ := set $sizes .metadata.name .spec.resources.requests.storage -}}
{{- end -}}
{{- range .pool.volumes }}
{{- $size := get $sizes .name | default .size }}
{{- if include "corelane.isSmaller" (list .size $size) }}
{{- fail (printf "volumes cannot shrink: %s of %s has %v, not %v" .name $.pool.name $size .size) }}
{{- end }}
- metadata:
    name: {{ .name }}
    {{- if eq .name "data" }}
    annotations: {{- include "corelane.layout" $ | nindent 6 }}
    {{- end }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .className }}
    storageClassName: {{ . | quote }}
    {{- end }}
    resources:
      requests:
        storage: {{ $size | quote }}
{{- end }}
{{- end -}}

{{/* What must never change: new, empty voters could form a majority and replace the metadata. */}}
{{- define "corelane.layout" -}}
corelane/controllers: {{ int .Values.controllers | quote }}
corelane/cluster-id: {{ include "corelane.clusterId" . | quote }}
{{- if include "corelane.isDedicated" . }}
corelane/dedicated-controllers: "true"
{{- end }}
{{- if (.Values.storage.metadata).size }}
corelane/metadata-volume: "true"
{{- end }}
{{- end -}}

{{/* Claims inherit the layout, so it is also known while the StatefulSet is deleted. */}}
{{- define "corelane.checkLayout" -}}
{{- $name := include "corelane.name" . -}}
{{- $templates := ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).volumeClaimTemplates | default list -}}
{{- $claim := first $templates | default (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) -}}
{{- $installed := ($claim.metadata).annotations | default dict -}}
{{- $wanted := include "corelane.layout" . | fromYaml -}}
{{- if hasKey $installed "corelane/controllers" -}}
{{- range $key, $value := dict
  "corelane/controllers" "controllers"
  "corelane/cluster-id" "clusterId"
  "corelane/dedicated-controllers" "dedicatedControllers.enabled"
  "corelane/metadata-volume" "the use of storage.metadata"
-}}
{{- if ne (get $installed $key) (get $wanted $key) -}}
{{- fail (printf "%s cannot change, because the cluster could lose its metadata. The volumes of %s were created with the value %s" $value $name (get $installed $key | default "false")) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $dropped := printf "data-%d-%s-0" (int (.Values.storage.volumes | default 1)) $name -}}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace $dropped -}}
{{- fail (printf "storage.volumes cannot be lowered: the claim %s may hold replicas" $dropped) -}}
{{- end -}}
{{- if and $templates (gt (len (include "corelane.brokers" . | fromJson).volumes) (len $templates)) -}}
{{- fail "to raise storage.volumes, follow \"Adding volumes\" in docs/kubernetes.md" -}}
{{- end -}}
{{- end -}}

{{/* A node whose metadata directory moves is formatted again. */}}
{{- define "corelane.checkMetadataDirectory" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .pool.name -}}
{{- if ($live.status).readyReplicas -}}
{{- $installed := include "corelane.metadataDirectory" (first $live.spec.template.spec.containers).env -}}
{{- $wanted := include "corelane.metadataDirectory" (include "corelane.env" . | fromYamlArray) -}}
{{- if and $installed $wanted (ne (clean $installed) (clean $wanted)) -}}
{{- fail (printf "log.dirs and metadata.log.dir cannot move the metadata from %s to %s" $installed $wanted) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a container's variables. */}}
{{- define "corelane.metadataDirectory" -}}
{{- $values := dict -}}
{{- range . -}}
{{- $_ := set $values .name (.value | default "") -}}
{{- end -}}
{{- get $values "KAFKA_METADATA_LOG_DIR" | default (get $values "KAFKA_LOG_DIRS") | splitList "," | first | trim -}}
{{- end -}}

{{/* The commands that bring the claims and their templates to the sizes in the values. */}}
{{- define "corelane.growthCommands" -}}
{{- $namespace := .Release.Namespace -}}
{{- range $pool := include "corelane.pools" . | fromYamlArray -}}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace $pool.name -}}
{{- $isOutdated := false -}}
{{- range $volume := $pool.volumes -}}
{{- range $index := until (int $pool.replicas) -}}
{{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "%s-%s-%d" $volume.name $pool.name $index) -}}
{{- if include "corelane.isSmaller" (list .spec.resources.requests.storage $volume.size) }}
  kubectl patch --namespace {{ $namespace }} pvc {{ .metadata.name }} --patch '{"spec":{"resources":{"requests":{"storage":{{ quote $volume.size }}}}}}'
{{- end -}}
{{- end -}}
{{- end -}}
{{- range ($live.spec).volumeClaimTemplates -}}
{{- if and (eq .metadata.name $volume.name) (include "corelane.isSmaller" (list .spec.resources.requests.storage $volume.size)) -}}
{{- $isOutdated = true -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $isOutdated }}
  kubectl delete --namespace {{ $namespace }} statefulset {{ $pool.name }} --cascade=orphan
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes two quantities. Kubernetes rewrites them, as 1.5Ti to 1536Gi, and rounds them up. */}}
{{- define "corelane.isSmaller" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- $bytes := list -}}
{{- range $text := toStrings . -}}
{{- $unit := regexFind "[A-Za-z]*$" $text -}}
{{- $factor := required (printf "%s is not a size such as 100Gi" $text) (get $units $unit) -}}
{{- $bytes = append $bytes (mulf (trimSuffix $unit $text | float64) $factor) -}}
{{- end -}}
{{- if lt (addf (first $bytes) 1) (last $bytes) -}}true{{- end -}}
{{- end -}}
