{{- if include "corelane.hasExternal" . }}
{{- $external := .Values.external }}
{{- $type := $external.type | default "NodePort" }}
{{- if lt (len $external.brokers) (int .Values.replicas) }}
{{- fail "external.brokers needs an entry for each of the replicas" }}
{{- end }}
{{- if and $external.sourceRanges (ne $type "LoadBalancer") }}
{{- fail "external.sourceRanges has an effect only with the type LoadBalancer" }}
{{- end }}
{{- $taken := dict }}
{{- range $id := until (int .Values.replicas) }}
{{- $broker := index $external.brokers $id }}
{{- $port := int $broker.port }}
{{- if and (not $broker.host) (ne $type "NodePort") }}
{{- fail (printf "external.brokers[%d] needs a host with the type %s" $id $type) }}
{{- end }}
{{- $address := ternary (toString $port) (printf "%s:%d" (toString $broker.host) $port) (eq $type "NodePort") }}
{{- if hasKey $taken $address }}
{{- fail (printf "external.brokers has %s twice" $address) }}
{{- end }}
{{- $_ := set $taken $address true }}
{{- $pod := printf "%s-%d" (include "corelane.name" $) $id }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-ext
  labels:
    {{- include "corelane.labels" $ | nindent 4 }}
  {{- with merge (dict) ($broker.annotations | default dict) ($external.annotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  # An unready broker can still lead partitions, such as those on its other disks.
  publishNotReadyAddresses: true
  {{- if ne $type "ClusterIP" }}
  externalTrafficPolicy: {{ $external.trafficPolicy | default "Cluster" }}
  {{- end }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "corelane.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: external
      port: {{ $port }}
      targetPort: external
      {{- if eq $type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
{{- end }}
{{- end }}
