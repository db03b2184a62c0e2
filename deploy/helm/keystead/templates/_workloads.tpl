{{/*
A workload whose pods have a name and a volume each; call with the dict of keystead.pod, and storage and partition.
The first pod has the number .start.
*/}}
{{- define "keystead.stateful" -}}
{{- include "keystead.checkVolumeSize" . }}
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
  {{- if eq .component "coordinator" }}
  annotations: {keystead/min-format-level: "12"} # lets the next upgrade roll: see refusals.yaml
  {{- end }}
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

{{/*
Kubernetes cannot change the volume size of a StatefulSet, and Helm would fail in the middle of the upgrade.
Sizes such as 1024Mi are not compared, because the API server rewrites them.
*/}}
{{- define "keystead.checkVolumeSize" -}}
{{- $name := printf "keystead-%s" .component }}
{{- $wanted := toString .storage.size }}
{{- range (lookup "apps/v1" "StatefulSet" .root.Release.Namespace $name | dig "spec" "volumeClaimTemplates" list) }}
{{- $installed := .spec.resources.requests.storage }}
{{- if and (ne $installed $wanted) (regexMatch "^[1-9][0-9]{0,2}[MGT]i?$" $wanted) }}
{{- $kubectl := printf "kubectl --namespace %s" $.root.Release.Namespace }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $wanted))) | toJson }}
{{- $commands := list }}
{{- range $index, $_ := $.hosts }}
{{- $commands = append $commands (printf "%s patch pvc %s-%s-%d --patch '%s'" $kubectl $.claim $name (add $index $.start) $patch) }}
{{- end }}
{{- $commands = append $commands (printf "%s delete statefulset %s --cascade=orphan" $kubectl $name) }}
{{- fail (printf "the volumes of %s have %s, and Helm cannot change that to %s. To enlarge them while the pods keep running, run this, and then repeat your command:\n  %s" $name $installed $wanted (join " &&\n  " $commands)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The default, which must not change for an existing StatefulSet; call with the root. */}}
{{- define "keystead.coordinatorVolumeSize" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace "keystead-coordinator" }}
{{- $seesCluster := lookup "v1" "ConfigMap" .Release.Namespace "keystead-configuration" }}
{{- if $installed }}
{{- (first $installed.spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- else }}
{{- empty $seesCluster | ternary "1Gi" "5Gi" }}
{{- end }}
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
