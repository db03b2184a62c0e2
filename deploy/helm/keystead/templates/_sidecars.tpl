{{/* The optional containers of a pod, and their volumes; call with the dict of keystead.pod. */}}
{{- define "keystead.sidecars" -}}
{{- if .archiver }}
# Runs as a separate user, and sees only its own files and the audit trail's socket. The pod is ready without it.
- name: archiver
  {{- include "keystead.image" .root | nindent 2 }}
  securityContext:
    runAsUser: {{ include "keystead.user" (list .root 7608) }}
    runAsGroup: {{ include "keystead.group" (list .root 7608) }}
    {{- include "keystead.confined" . | nindent 4 }}
  args: [serve, audit, --config, /etc/keystead/audit.toml]
  envFrom: {{- toYaml .archiver.envFrom | nindent 4 }}
  {{- if .archiver.authoritySecret }}
  env: [{name: AWS_CA_BUNDLE, value: /etc/keystead-archive-authority/ca.crt}]
  {{- end }}
  {{- include "keystead.liveness" "audit" | nindent 2 }}
  resources: {{- toYaml .archiver.resources | nindent 4 }}
  volumeMounts:
    - {name: configuration, mountPath: /etc/keystead, readOnly: true}
    - {name: state, mountPath: /var/lib/keystead/audit, subPath: archiver}
    - {name: archiver-key, mountPath: /etc/keystead-archiver, readOnly: true}
    {{- if .archiver.authoritySecret }}
    - {name: archive-authority, mountPath: /etc/keystead-archive-authority, readOnly: true}
    {{- end }}
    {{- $trail := eq .component "module" | ternary "audit" "audit-authentication" }}
    - {name: sockets, mountPath: /run/keystead/{{ $trail }}, subPath: {{ $trail }}}
    - {name: sockets, mountPath: /run/keystead/archiver, subPath: archiver}
{{- end }}
{{- if .events }}
# Runs as a separate user, like the archiver. The link of the pod offers its socket to front ends.
- name: events
  {{- include "keystead.image" .root | nindent 2 }}
  securityContext:
    runAsUser: {{ include "keystead.user" (list .root 7624) }}
    {{- include "keystead.confined" . | nindent 4 }}
  args: [serve, events, --config, /etc/keystead/events.toml]
  {{- include "keystead.liveness" "events" | nindent 2 }}
  resources: {{- toYaml .events.resources | nindent 4 }}
  volumeMounts:
    - {name: configuration, mountPath: /etc/keystead, readOnly: true}
    - {name: state, mountPath: /var/lib/keystead/events, subPath: events}
    - {name: domain, mountPath: /var/lib/keystead/domain, readOnly: true}
    - {name: sockets, mountPath: /run/keystead/audit, subPath: audit}
    - {name: sockets, mountPath: /run/keystead/events, subPath: events}
{{- end }}
{{- if .fetcher }}
# Runs as a separate user, and sees no file of the authentication service and no socket but its own. No other
# container sees its bearer tokens.
- name: fetcher
  {{- include "keystead.image" .root | nindent 2 }}
  securityContext:
    runAsUser: {{ include "keystead.user" (list .root 7626) }}
    {{- include "keystead.confined" . | nindent 4 }}
  args: [serve, fetcher, --config, /etc/keystead/fetcher.toml]
  env: {{- .fetcher.env | default list | toYaml | nindent 4 }}
  {{- include "keystead.liveness" "fetcher" | nindent 2 }}
  resources: {{- toYaml .fetcher.resources | nindent 4 }}
  volumeMounts:
    - {name: configuration, mountPath: /etc/keystead, readOnly: true}
    {{- if or .fetcher.clusterHosts .fetcher.tokens }}
    - {name: fetcher-tokens, mountPath: /etc/keystead-tokens, readOnly: true}
    {{- end }}
    - {name: sockets, mountPath: /run/keystead/fetcher, subPath: fetcher}
{{- end }}
{{- if .root.Values.metrics.enabled }}
- name: metrics
  {{- include "keystead.image" .root | nindent 2 }}
  securityContext:
    runAsUser: {{ include "keystead.user" (list .root 7609) }}
    {{- include "keystead.confined" . | nindent 4 }}
  args: [serve, metrics, --config, /etc/keystead/metrics.toml]
  ports: [{name: metrics, containerPort: 9464}]
  {{- include "keystead.liveness" "metrics" | nindent 2 }}
  resources: {{- toYaml .root.Values.metrics.resources | nindent 4 }}
  volumeMounts:
    - {name: configuration, mountPath: /etc/keystead, readOnly: true}
    - {name: sockets, mountPath: /run/keystead}
{{- end }}
{{- end }}

{{- define "keystead.sidecars.volumes" -}}
{{- if .archiver }}
- name: archiver-key
  emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- with .archiver.authoritySecret }}
# Optional, because a missing secret must stop only the archiver, and not the pod.
- name: archive-authority
  secret: {secretName: {{ . | quote }}, items: [{key: ca.crt, path: ca.crt}], optional: true}
{{- end }}
{{- end }}
{{- with .fetcher }}
{{- if or .clusterHosts .tokens }}
- name: fetcher-tokens
  projected:
    sources:
      {{- if .clusterHosts }}
      - serviceAccountToken: {path: cluster}
      {{- end }}
      {{- range $index, $token := .tokens }}
      - secret:
          name: {{ $token.secret | quote }}
          items: [{key: token, path: token-{{ $index }}}]
      {{- end }}
{{- end }}
{{- if .clusterHosts }}
- name: cluster-authority
  configMap: {name: kube-root-ca.crt}
{{- end }}
{{- end }}
{{- end }}
