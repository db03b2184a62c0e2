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
{{- with .Values.database.authority }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: keystead-database
data:
  authority.crt: {{ . | quote }}
{{- end }}
{{- $seesCluster := lookup "v1" "ConfigMap" .Release.Namespace "keystead-configuration" }}
{{- if and .Values.backup.enabled (not .Values.backup.claim) (not $seesCluster) }}
---
# The volume of the former nightly job. Helm keeps it by itself, but Argo CD prunes whatever is not rendered.
{{- $storage := .Values.backup.storage | default dict }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: keystead-backups
  annotations: {helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: Prune=false}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $storage.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources: {requests: {storage: {{ $storage.size | default "10Gi" }}}}
{{- end }}
