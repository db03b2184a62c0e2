{{- include "keystead.defaults" . -}}
{{- if .Values.networkPolicy.enabled }}
# Pods communicate with each other only through links, and may use DNS.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-links
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: keystead}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: keystead}}}]
      ports: [{protocol: TCP, port: 7601}, {protocol: TCP, port: 7602}]
  egress:
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: keystead}}}]
      ports: [{protocol: TCP, port: 7601}, {protocol: TCP, port: 7602}]
    - {{- include "keystead.egress" (list (.Values.networkPolicy.dns | default (dict "port" 53)) "UDP" "TCP") | nindent 6 }}
---
# Modules have no database.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-database
spec:
  podSelector:
    matchExpressions:
      - {key: keystead/role, operator: In, values: [coordinator, authentication, cryptography]}
  policyTypes: [Egress]
  egress:
    - {{- include "keystead.egress" (list .Values.networkPolicy.database "TCP") | nindent 6 }}
{{- if .Values.archiver.enabled }}
---
# Archivers run beside the modules and the authentication services. A policy cannot tell containers apart.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-archive
spec:
  podSelector:
    matchExpressions:
      - {key: keystead/role, operator: In, values: [module, authentication]}
  policyTypes: [Egress]
  egress:
    - {{- include "keystead.egress" (list .Values.networkPolicy.archive "TCP") | nindent 6 }}
{{- end }}
{{- /* After a move from a bucket to a volume, the coordinator must still record in the bucket that it has left. */}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace "keystead-coordinator" | dig "spec" dict | toJson }}
{{- if and .Values.backup.target (contains "s3://" (print .Values.backup.target $installed)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-bucket
spec:
  podSelector:
    matchLabels: {keystead/role: coordinator}
  policyTypes: [Egress]
  egress:
    - {{- include "keystead.egress" (list .Values.networkPolicy.upload "TCP") | nindent 6 }}
{{- end }}
{{- if .Values.fetcher.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-issuers
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: keystead, app.kubernetes.io/component: authentication}
  policyTypes: [Egress]
  egress:
    - {{- include "keystead.egress" (list .Values.networkPolicy.issuers "TCP") | nindent 6 }}
{{- end }}
{{- if .Values.metrics.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-metrics
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: keystead}
  policyTypes: [Ingress]
  ingress:
    - ports: [{protocol: TCP, port: 9464}]
      {{- with .Values.networkPolicy.prometheus }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-clients
spec:
  podSelector:
    matchExpressions:
      - {key: keystead/role, operator: In, values: [cryptography, identity]}
  policyTypes: [Ingress]
  ingress:
    - ports: [{protocol: TCP, port: 7600}, {protocol: TCP, port: 7690}]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}

{{/*
An egress rule; call with a list of a destination from the values and its protocols.
Only a rule without peers means "anywhere": 0.0.0.0/0 leaves out IPv6, and with Cilium also all pods and nodes.
*/}}
{{- define "keystead.egress" -}}
{{- $destination := first . }}
{{- $peers := $destination.to | default list }}
{{- with $destination.cidr }}
{{- $peers = append $peers (dict "ipBlock" (dict "cidr" .)) }}
{{- end -}}
ports:
  {{- range $port := kindIs "slice" $destination.port | ternary $destination.port (list $destination.port) }}
  {{- range $protocol := rest $ }}
  - {protocol: {{ $protocol }}, port: {{ $port }}}
  {{- end }}
  {{- end }}
{{- with $peers }}
to: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
