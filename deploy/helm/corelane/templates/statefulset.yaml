{{- include "corelane.checkLayout" . }}
{{- $scheme := include "corelane.adminScheme" . | upper }}
{{- $zoneLabel := (.Values.rack).nodeLabel | default "topology.kubernetes.io/zone" }}
{{- $grace := int .Values.terminationGracePeriodSeconds }}
{{- range $pool := include "corelane.pools" . | fromYamlArray }}
{{- with set (omit $ "pool") "pool" $pool }}
{{- include "corelane.checkMetadataDirectory" . }}
{{- $hasRack := and $pool.isBroker (.Values.rack).enabled }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $pool.name }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
spec:
  serviceName: {{ $pool.name }}-nodes
  replicas: {{ int $pool.replicas }}
  # No node becomes ready before a majority of the controllers runs.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "corelane.selector" . | nindent 6 }}
  template:
    metadata:
      {{- include "corelane.podMetadata" . | nindent 6 }}
    spec:
      {{- include "corelane.podSpec" . | nindent 6 }}
      {{- with include "corelane.account" . }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      terminationGracePeriodSeconds: {{ $grace }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "corelane.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "corelane.selector" . | nindent 20 }}
          {{- end }}
      {{- if $pool.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml $pool.topologySpreadConstraints | nindent 8 }}
      {{- else if (.Values.rack).enabled }}
      topologySpreadConstraints:
        - topologyKey: {{ $zoneLabel | quote }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "corelane.selector" . | nindent 14 }}
      {{- end }}
      {{- if $hasRack }}
      initContainers:
        - name: rack
          {{- include "corelane.container" . | nindent 10 }}
          command: {{ include "corelane.command" (list . "rack") }}
          args: [{{ $zoneLabel | quote }}]
          env:
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          # With the node's resources, the pod keeps its quality of service class.
          resources: {{- toYaml $pool.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: rack, mountPath: /mnt/shared/config}
            - {name: api-access, mountPath: /var/run/api-access, readOnly: true}
      {{- end }}
      containers:
        - name: corelane
          {{- include "corelane.container" . | nindent 10 }}
          args: {{ include "corelane.args" . }}
          env: {{- include "corelane.env" . | nindent 12 }}
          ports:
            {{- if $pool.isBroker }}
            - {name: client, containerPort: 9092}
            {{- end }}
            - {name: controller, containerPort: 9093}
            - {name: admin, containerPort: 9404}
            {{- if and $pool.isBroker (include "corelane.hasExternal" .) }}
            - {name: external, containerPort: 9094}
            {{- end }}
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - {{ .Files.Get "scripts/safe-stop.sh" | quote }}
                  - safe-stop
                  # The rest of the grace period is for the shutdown.
                  - --wait={{ sub $grace (min 120 (div $grace 2)) }}
                  - --settle={{ int .Values.minReadySeconds }}
          # A failed probe also runs the hook, which must not keep a hung node for long.
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: {path: "/readyz?in-sync", port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 5
          resources: {{- toYaml $pool.resources | nindent 12 }}
          volumeMounts:
            {{- range $pool.volumes }}
            - {name: {{ .name }}, mountPath: /var/lib/kafka/{{ .name }}}
            {{- end }}
            {{- if $hasRack }}
            - {name: rack, mountPath: /mnt/shared/config, readOnly: true}
            {{- end }}
            {{- with include "corelane.mounts" . }}{{ trim . | nindent 12 }}{{ end }}
      {{- if or $hasRack (include "corelane.volumes" .) }}
      volumes:
        {{- with include "corelane.volumes" . }}{{ trim . | nindent 8 }}{{ end }}
        {{- if $hasRack }}
        - {name: rack, emptyDir: {medium: Memory}}
        - name: api-access
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    {{- include "corelane.claimTemplates" . | trim | nindent 4 }}
{{- end }}
{{- end }}
