{{/*
A workload whose pods have a name and a volume each; call with the dict of keystead.pod, and storage and partition.
The first pod has the number .start.
*/}}
{{- define "keystead.stateful" -}}
{{- range $index, $host := .hosts }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $host }}
  labels: {{- include "keystead.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # links and services authenticate each other, and check readiness themselves
  selector: {statefulset.kubernetes.io/pod-name: keystead-{{ $.component }}-{{ add $index $.start }}}
  ports: [{name: link, port: 7601}]
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keystead-{{ .component }}
  labels: {{- include "keystead.labels" . | nindent 4 }}
spec:
  serviceName: {{ index .hosts 0 }}
  replicas: {{ len .hosts }}
  ordinals: {start: {{ .start }}}
  # All start at once, also after a failure of the cluster. They are updated one after another.
  podManagementPolicy: Parallel
  updateStrategy:
    # Kubernetes counts from the first pod, whatever its number is.
    rollingUpdate: {partition: {{ sub .partition .start | max 0 }}}
  selector:
    matchLabels: {keystead/role: {{ .component }}}
  template: {{- include "keystead.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1 # the API server adds these two, which Argo CD would report as a difference
      kind: PersistentVolumeClaim
      metadata: {name: {{ .claim }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storage.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .storage.size }}}}
---
# Nodes are drained so that all pods but one keep serving.
{{ include "keystead.budget" . }}
{{- end }}

{{- define "keystead.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keystead-{{ .component }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {keystead/role: {{ .component }}}
{{- end }}

{{/* A service that clients reach, with several pods; call with the dict of keystead.pod, and name, service and replicas. */}}
{{- define "keystead.served" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  labels: {{- include "keystead.labels" . | nindent 4 }}
  {{- with .service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .service.type }}
  {{- if or (eq .service.type "LoadBalancer") (and (eq .service.type "NodePort") .service.externalTrafficPolicy) }}
  {{- /* With Cluster, nodes replace the client's address with their own, which a condition on aws:SourceIp then tests. */}}
  externalTrafficPolicy: {{ .service.externalTrafficPolicy | default "Local" }}
  {{- end }}
  selector: {keystead/role: {{ .component }}}
  ports: [{name: {{ .portName }}, port: {{ .service.port }}, targetPort: {{ .portName }}}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: keystead-{{ .component }}
  labels: {{- include "keystead.labels" . | nindent 4 }}
spec:
  replicas: {{ .replicas }}
  selector:
    matchLabels: {keystead/role: {{ .component }}}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template: {{- include "keystead.pod" . | nindent 4 }}
---
{{ include "keystead.budget" . }}
{{- end }}
