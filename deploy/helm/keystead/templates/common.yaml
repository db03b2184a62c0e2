{{- include "keystead.defaults" . -}}
{{- if .Values.serviceAccount.create }}
# This account has no rights of its own. Only the fetcher may get its token, to read the cluster's public keys.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "keystead.serviceAccount" . }}
  {{- with .Values.serviceAccount.labels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
---
# For the backup job, and for pods of version 0.5 that restart during an upgrade.
apiVersion: v1
kind: ConfigMap
metadata:
  name: keystead-seed
data:
  seed.py: | {{- .Files.Get "files/seed.py" | nindent 4 }}
{{- with .Values.database.authority }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: keystead-database
data:
  authority.crt: {{ . | quote }}
{{- end }}
