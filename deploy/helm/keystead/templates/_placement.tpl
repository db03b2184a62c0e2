{{- define "keystead.serviceAccount" -}}
{{ .Values.serviceAccount.name | default "keystead" | quote }}
{{- end }}

{{/*
The account, priority and nodes of a pod; call with a dict of root and the values of its workload. Here and below, a
workload's value replaces the one for all workloads.
*/}}
{{- define "keystead.placement" -}}
serviceAccountName: {{ include "keystead.serviceAccount" .root }}
automountServiceAccountToken: false
enableServiceLinks: false
{{- range $name := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $ $name | default (get $.root.Values $name) }}
{{ $name }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* How the pods of a workload keep apart; call with the dict of keystead.pod. */}}
{{- define "keystead.spread" -}}
{{- $selector := dict "matchLabels" (include "keystead.labels" . | fromYaml) }}
{{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $selector }}
{{- $preferred := list (dict "weight" 100 "podAffinityTerm" $node) (dict "weight" 100 "podAffinityTerm" $zone) }}
{{- $affinity := .affinity | default .root.Values.affinity | default dict | deepCopy }}
{{- $apart := $affinity.podAntiAffinity | default (dict "preferredDuringSchedulingIgnoredDuringExecution" $preferred) }}
{{- if eq (toString .antiAffinity) "required" }}
{{- $required := $apart.requiredDuringSchedulingIgnoredDuringExecution | default list }}
{{- $_ := set $apart "requiredDuringSchedulingIgnoredDuringExecution" (append $required $node) }}
{{- end -}}
affinity: {{- set $affinity "podAntiAffinity" $apart | toYaml | nindent 2 }}
{{- with .topologySpreadConstraints | default .root.Values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $selector) | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A pod's labels and annotations; call with a dict of root, component and the values of its workload. */}}
{{- define "keystead.metadata" -}}
{{- $selected := set (include "keystead.labels" . | fromYaml) "keystead/role" .component -}}
labels: {{- merge $selected (.podLabels | default dict) (.root.Values.podLabels | default dict) | toYaml | nindent 2 }}
{{- with merge dict (.annotations | default dict) (.root.Values.podAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
