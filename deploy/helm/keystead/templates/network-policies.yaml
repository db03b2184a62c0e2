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
      ports: [{protocol: TCP, port: 7601}]
  egress:
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: keystead}}}]
      ports: [{protocol: TCP, port: 7601}]
    - ports: [{protocol: UDP, port: 53}, {protocol: TCP, port: 53}]
---
# Modules have no database.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-database
spec:
  podSelector:
    matchExpressions:
      - {key: keystead/role, operator: In, values: [coordinator, authentication, cryptography, backup]}
  policyTypes: [Egress]
  egress:
    - to: [{ipBlock: {cidr: {{ .Values.networkPolicy.database.cidr }}}}]
      ports: [{protocol: TCP, port: {{ .Values.networkPolicy.database.port }}}]
{{- if .Values.archiver.enabled }}
---
# Archivers run beside the modules, which have no network of their own: they cannot open connections.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-archive
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: keystead, app.kubernetes.io/component: module}
  policyTypes: [Egress]
  egress:
    - to: [{ipBlock: {cidr: {{ .Values.networkPolicy.archive.cidr }}}}]
      ports: [{protocol: TCP, port: {{ .Values.networkPolicy.archive.port }}}]
{{- end }}
{{- if and .Values.backup.enabled .Values.backup.upload }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-upload
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: keystead, app.kubernetes.io/component: backup}
  policyTypes: [Egress]
  egress:
    - to: [{ipBlock: {cidr: {{ .Values.networkPolicy.upload.cidr }}}}]
      ports: [{protocol: TCP, port: {{ .Values.networkPolicy.upload.port }}}]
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
    - to: [{ipBlock: {cidr: {{ .Values.networkPolicy.issuers.cidr }}}}]
      ports: [{protocol: TCP, port: {{ .Values.networkPolicy.issuers.port }}}]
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
