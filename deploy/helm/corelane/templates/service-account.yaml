{{- if include "corelane.createsAccount" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "corelane.account" . | quote }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- else if (.Values.serviceAccount).annotations }}
{{- fail "serviceAccount.annotations needs serviceAccount.create" }}
{{- end }}
{{- if and (.Values.rack).enabled (dig "createRole" true .Values.rack) }}
{{- $role := printf "%s:%s:rack" .Release.Namespace (include "corelane.name" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "corelane.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role }}
subjects:
  - kind: ServiceAccount
    name: {{ include "corelane.account" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
