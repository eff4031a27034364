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
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corelane.name" . }}-nodes
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "corelane.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: admin, port: 9404, targetPort: admin}
