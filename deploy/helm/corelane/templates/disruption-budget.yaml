apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "corelane.name" . }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "corelane.selector" . | nindent 6 }}
