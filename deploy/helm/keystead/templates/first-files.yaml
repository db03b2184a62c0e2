{{- include "keystead.defaults" . -}}
{{- $hosts := list "keystead-authentication" "keystead-authentication-1" }}
{{- $pods := slice (list "keystead-authentication-0" "keystead-authentication-1") 0 (int .Values.authentication.replicas) }}
{{- range $number := untilStep 1 (int (add1 .Values.modules.count)) 1 }}
{{- $hosts = append $hosts (printf "keystead-module-%d" $number) }}
{{- $pods = append $pods (printf "keystead-module-%d" $number) }}
{{- end }}
{{- /* "helm template" and Argo CD cannot see whether the Secrets are gone. */}}
{{- $mayRemain := empty (lookup "v1" "ConfigMap" .Release.Namespace "keystead-configuration") }}
{{- $secrets := list }}
{{- range $host := $hosts }}
{{- $mayRemain = or $mayRemain (not (empty (lookup "v1" "Secret" $.Release.Namespace (printf "%s-first-files" $host)))) }}
{{- range $number := untilStep (int ($.Values.firstFilesSecrets | default 1)) 1 -1 }}
{{- $secrets = append $secrets (printf "%s-first-files-%d" $host $number) }}
{{- end }}
{{- $secrets = append $secrets (printf "%s-first-files" $host) }}
{{- end }}
{{- if and $mayRemain .Values.rbac.create }}
{{- /* The other pods of a shared account get no token. */}}
{{- $account := .Values.serviceAccount.create | ternary "keystead-first-files" (.Values.serviceAccount.name | default "keystead") }}
# A copy of the Secrets with the first files decrypts keys, so a job deletes them once the volumes have those files.
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: keystead-first-files}
---
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: keystead-first-files}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [secrets], verbs: [delete], resourceNames: {{ toJson $secrets }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: keystead-first-files}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: keystead-first-files}
subjects: [{kind: ServiceAccount, name: {{ $account | quote }}, namespace: {{ .Release.Namespace | quote }}}]
---
# This is no hook, because Helm would wait for one, while a restored pod may be waiting for its admission.
# A job cannot be changed, so its name depends on its content.
{{- $pod := include "keystead.firstFiles.pod" (dict "root" . "account" $account "pods" $pods "secrets" $secrets) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: keystead-first-files-{{ sha256sum $pod | trunc 8 }}
spec:
  backoffLimit: 100
  template: {{- $pod | nindent 4 }}
{{- end }}

{{/* Without the labels of the other pods, whose network policies would keep it from the API server. */}}
{{- define "keystead.firstFiles.pod" -}}
{{- $placement := include "keystead.placement" . | fromYaml -}}
{{- $_ := set $placement "serviceAccountName" .account -}}
{{- $_ := set $placement "automountServiceAccountToken" true -}}
metadata:
  labels: {{- merge (dict "app.kubernetes.io/name" "keystead-first-files") (.root.Values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{- .root.Values.podAnnotations | default dict | toYaml | nindent 4 }}
spec:
  {{- toYaml $placement | nindent 2 }}
  restartPolicy: OnFailure
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: {{ include "keystead.user" (list .root 7699) }}
    runAsGroup: {{ include "keystead.group" (list .root 7699) }}
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: delete
      {{- include "keystead.image" .root | nindent 6 }}
      securityContext: {{- include "keystead.confined" . | nindent 8 }}
      command: {{ list "/opt/keystead/bin/python" "-c" (.root.Files.Get "files/delete_first_files.py") | toJson }}
      args: {{ list (join "," .pods) (join "," .secrets) | toJson }}
      resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 64Mi}}
{{- end }}
