{{/* Labels of a workload's pods; call with a dict of component. */}}
{{- define "keystead.labels" -}}
app.kubernetes.io/name: keystead
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* The domain's initial documents, which can fill many ConfigMaps after a restore; call with the root. */}}
{{- define "keystead.documents" -}}
projected:
  sources:
    - configMap: {name: keystead-domain}
    {{- range $number := untilStep 2 (int (add1 (.Values.domainConfigMaps | default 10))) 1 }}
    - configMap: {name: keystead-domain-{{ $number }}, optional: true}
    {{- end }}
{{- end }}

{{/* The ID of a user; call with a list of the root and the default ID. Users stay distinct in the range of firstUserId. */}}
{{- define "keystead.user" -}}
{{- add ((first .).Values.firstUserId | default 7600) (sub (last .) 7600) -}}
{{- end }}

{{/* The ID of a group; call like keystead.user. OpenShift admits only the first ID of a range as fsGroup. */}}
{{- define "keystead.group" -}}
{{- (first .).Values.firstUserId | default (last .) | int64 -}}
{{- end }}

{{- define "keystead.confined" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{- define "keystead.image" -}}
image: {{ .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
{{- end }}

{{/*
A container is restarted only if it does not respond; call with the name of its configuration file.
The link answers for every container of its pod, so a link that hangs must be restarted before the others are.
*/}}
{{- define "keystead.liveness" -}}
livenessProbe:
  httpGet: {path: /livez/{{ . }}, port: 7602}
  initialDelaySeconds: 60
  periodSeconds: 60
  timeoutSeconds: 60
  failureThreshold: {{ eq . "link" | ternary 3 6 }}
{{- end }}

{{/*
A pod with one service and the link that connects it to the others. Call with a dict of
root, component, user, group, the values of its workload,
claim (which of the volumes "state" and "domain" is persistent),
hosts (names of all pods of the workload, if each one has files of its own; otherwise the name of the workload),
places (where the configurations of these pods have the volume "state"),
and for a service that clients reach: port, portName, and certificate (its secret).
User and group IDs come from src/keystead/host/config/service_table.py.
The first container writes the pod's configuration at every start: see src/keystead/bootstrap/pod.
*/}}
{{- define "keystead.pod" -}}
{{- $all := .root.Values -}}
{{- $_ := set . "usesDatabase" (has .component (list "coordinator" "authentication" "cryptography" "kmip")) -}}
{{- $_ := set . "archiver" (and (eq .claim "state") $all.archiver.enabled $all.archiver) -}}
{{- $_ := set . "events" (and (eq .component "module") $all.events.enabled $all.events) -}}
{{- $_ := set . "fetcher" (and (eq .component "authentication") $all.fetcher.enabled $all.fetcher) -}}
{{- $proxies := (.service | default dict).trustedProxies -}}
{{- $env := .env | default list -}}
{{- if .usesDatabase }}
{{- $env = concat $env (include "keystead.database.env" .root | fromYamlArray) | default list }}
{{- end -}}
metadata: {{- include "keystead.metadata" . | nindent 2 }}
spec:
  {{- include "keystead.placement" . | nindent 2 }}
  {{- include "keystead.spread" . | nindent 2 }}
  securityContext:
    runAsNonRoot: true
    runAsUser: {{ include "keystead.user" (list .root .user) }}
    runAsGroup: {{ include "keystead.group" (list .root .group) }}
    fsGroup: {{ include "keystead.group" (list .root .group) }}
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  initContainers:
    - name: seed
      {{- include "keystead.image" .root | nindent 6 }}
      securityContext: {{- include "keystead.confined" . | nindent 8 }}
      env:
        {{- if .claim }}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        {{- else }}
        - {name: POD, value: {{ index .hosts 0 }}}
        {{- end }}
        - {name: POD_VALUES, value: {{ include "keystead.values" . | quote }}}
        {{- if .port }}{{/* it waits for the database as the service would connect to it */}}
        {{- range $env }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      command: [/opt/keystead/bin/python, -m, keystead.bootstrap.pod]
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- toYaml .root.Values.link.resources | nindent 8 }}
      volumeMounts:
        - {name: seed-configuration, mountPath: /seed/configuration}
        - {name: seed-state, mountPath: /seed/state}
        - {name: seed-domain, mountPath: /seed/domain}
        - {name: seed-links, mountPath: /seed/links}
        - {name: configuration, mountPath: /etc/keystead}
        - {name: state, mountPath: /volumes/state}
        - {name: domain, mountPath: /volumes/domain}
        - {name: link, mountPath: /volumes/link}
        - {name: sockets, mountPath: /run/keystead}
        {{- if eq .component "authentication" }}
        - {name: seed-password, mountPath: /seed/password}
        {{- end }}
        {{- if .archiver }}
        - {name: archiver-key, mountPath: /volumes/archiver-key}
        {{- end }}
        {{- if and .fetcher .fetcher.clusterHosts }}
        - {name: cluster-authority, mountPath: /seed/cluster}
        {{- end }}
        {{- if and .port .usesDatabase }}
        - {name: state, mountPath: /var/lib/keystead/{{ .component }}}
        {{- include "keystead.database.mount" .root | nindent 8 }}
        {{- end }}
        {{- include "keystead.backups.seedMounts" . | nindent 8 }}
    - name: link
      restartPolicy: Always # a sidecar, which stops after the service has sent its last response
      {{- include "keystead.image" .root | nindent 6 }}
      securityContext:
        runAsUser: {{ include "keystead.user" (list .root 7606) }}
        {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, link, --config, /etc/keystead/link.toml]
      ports: [{name: link, containerPort: 7601}, {name: probes, containerPort: 7602}]
      readinessProbe:
        {{- /* The next module is only restarted once this one has the domain keys of the others. */}}
        httpGet: {path: {{ eq .component "module" | ternary "/newest-domain" "/readyz/link" }}, port: 7602}
        {{- if .claim }}
        # Other pods cannot reach this one for the 30 seconds in which name servers cache its previous address.
        initialDelaySeconds: 35
        {{- end }}
        periodSeconds: 5
        timeoutSeconds: 10
      {{- include "keystead.liveness" "link" | nindent 6 }}
      resources: {{- toYaml .root.Values.link.resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        - {name: link, mountPath: /var/lib/keystead/link, readOnly: true}
        - {name: sockets, mountPath: /run/keystead}
        - {name: domain, mountPath: /var/lib/keystead/domain}
  containers:
    - name: {{ .component }}
      {{- include "keystead.image" .root | nindent 6 }}
      securityContext: {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, {{ .component }}, --config, /etc/keystead/role.toml]
      {{- if eq .component "coordinator" }}{{/* for operators' commands */}}
      {{- $env = append $env (dict "name" "KEYSTEAD_DATA" "value" "/run/keystead/data") }}
      {{- end }}
      {{- $frontEndPort := toString .root.Values.cryptography.service.port }}
      {{- if and (eq .component "identity") (ne $frontEndPort (toString .root.Values.identity.service.port)) }}
      {{- $env = append $env (dict "name" "KEYSTEAD_FRONT_END_PORT" "value" $frontEndPort) }}
      {{- end }}
      env: {{- toYaml $env | nindent 8 }}
      {{- if .port }}
      ports: [{name: {{ .portName }}, containerPort: {{ .port }}}]
      # The service accepts requests until the cluster knows that the pod is terminating. The image has no shell.
      lifecycle:
        preStop: {exec: {command: [/opt/keystead/bin/python, -c, import time; time.sleep(5)]}}
      {{- end }}
      {{- /* KMIP is not HTTP. A kubelet sends no PROXY header, but its node can be in a range of trusted proxies. */}}
      {{- if and .port (ne .component "kmip") (not $proxies) }}
      readinessProbe:
        httpGet: {path: /readyz, port: {{ .portName }}, scheme: HTTPS}
        periodSeconds: 5
        timeoutSeconds: 3
      livenessProbe:
        httpGet: {path: /livez, port: {{ .portName }}, scheme: HTTPS}
        initialDelaySeconds: 60
        timeoutSeconds: 60
        failureThreshold: 5
      {{- else }}
      readinessProbe:
        httpGet: {path: /readyz/role, port: 7602}
        periodSeconds: 5
        timeoutSeconds: 10
      {{- include "keystead.liveness" "role" | nindent 6 }}
      {{- end }}
      resources: {{- toYaml .resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        {{- range .places }}
        - {name: state, mountPath: /var/lib/keystead/{{ . }}}
        {{- end }}
        - {name: sockets, mountPath: /run/keystead}
        {{- if ne .component "module" }}
        - {name: domain, mountPath: /var/lib/keystead/domain}
        {{- end }}
        {{- if eq .component "coordinator" }}{{/* its Secret stays in memory, and what it writes outlives the pod */}}
        - {name: state, mountPath: /etc/keystead-coordinator}
        - {name: domain, mountPath: /var/lib/keystead/coordinator, subPath: coordinator}
        - {name: domain, mountPath: /var/lib/keystead/coordinator/journal, subPath: journal}
        {{- end }}
        {{- if eq .component "authentication" }}{{/* for operators' commands */}}
        - {name: configuration, mountPath: /var/lib/keystead/installation.toml, subPath: installation.toml, readOnly: true}
        {{- end }}
        {{- if .usesDatabase }}
        {{- include "keystead.database.mount" .root | nindent 8 }}
        {{- end }}
        {{- if .port }}
        - {name: tls, mountPath: /etc/keystead-tls, readOnly: true}
        {{- end }}
        {{- include "keystead.backups.mounts" . | nindent 8 }}
    {{- include "keystead.sidecars" . | nindent 4 }}
    {{- include "keystead.backups.container" . | nindent 4 }}
  volumes:
    - name: configuration
      emptyDir: {medium: Memory, sizeLimit: 8Mi}
    - name: seed-configuration
      configMap: {name: keystead-configuration}
    - name: seed-domain
      {{- include "keystead.documents" .root | nindent 6 }}
    # All pods of a workload have the same volumes. Only the first container sees the keys of the others.
    - name: seed-state
      projected:
        sources:
          {{- range .hosts }}
          {{- if eq $.claim "state" }}
          - secret: {name: {{ . }}-first-files, optional: true}
          {{- $host := . }}
          {{- range untilStep 2 (int (add1 ($.root.Values.firstFilesSecrets | default 1))) 1 }}
          - secret: {name: {{ $host }}-first-files-{{ . }}, optional: true}
          {{- end }}
          {{- else }}
          - secret: {name: {{ . }}}
          {{- end }}
          {{- end }}
    - name: seed-links
      projected:
        sources:
          {{- range .hosts }}
          - secret:
              name: {{ . }}-link
              optional: true # an added pod waits for its key, and must not keep the others from starting
              items: [{key: operator_key, path: {{ . }}.operator_key}]
          {{- end }}
    {{- if eq .component "authentication" }}{{/* it has no Secret of its own with the password of "keystead init" */}}
    - name: seed-password
      secret: {secretName: keystead-cryptography, optional: true, items: [{key: pgpass, path: pgpass}]}
    {{- end }}
    {{- include "keystead.sidecars.volumes" . | nindent 4 }}
    {{- include "keystead.backups.volumes" . | nindent 4 }}
    - name: link
      emptyDir: {medium: Memory, sizeLimit: 1Mi}
    - name: sockets
      emptyDir: {medium: Memory, sizeLimit: 16Mi}
    {{- if ne .claim "domain" }}
    - name: domain
      emptyDir: {}
    {{- end }}
    {{- if ne .claim "state" }}
    - name: state
      emptyDir: {medium: Memory, sizeLimit: 16Mi}
    {{- end }}
    {{- if .usesDatabase }}
    {{- include "keystead.database.volume" .root | nindent 4 }}
    {{- end }}
    {{- if .port }}
    - name: tls
      secret: {secretName: {{ .certificate }}}
    {{- end }}
{{- end }}
