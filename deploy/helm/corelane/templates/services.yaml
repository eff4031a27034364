apiVersion: v1
kind: Service
metadata:
  name: {{ include "corelane.name" . }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "corelane.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
{{- range $pool := include "corelane.pools" . | fromYamlArray }}
{{- with set (omit $ "pool") "pool" $pool }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pool.name }}-nodes
  labels:
    corelane/nodes-of: {{ include "corelane.name" . }}
    {{- include "corelane.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready, and while they wait to stop.
  publishNotReadyAddresses: true
  selector:
    {{- include "corelane.selector" . | nindent 4 }}
  ports:
    {{- if $pool.isBroker }}
    - {name: client, port: 9092, targetPort: client}
    {{- end }}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: admin, port: 9404, targetPort: admin}
{{- end }}
{{- end }}
