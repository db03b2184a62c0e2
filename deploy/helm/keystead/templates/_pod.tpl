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

{{/* The authority of the database's certificate, for a container that uses the database; call with the root. */}}
{{- define "keystead.database.env" -}}
{{- if .Values.database.authority -}}
[{name: PGSSLMODE, value: verify-full}, {name: PGSSLROOTCERT, value: /etc/keystead-database/authority.crt}]
{{- else -}}
[]
{{- end }}
{{- end }}

{{/* A container is ready if it can do its job, and is restarted only if it does not respond. */}}
{{- define "keystead.liveness" -}}
livenessProbe:
  exec: {command: [keystead, health, --live, --config, {{ . }}]}
  initialDelaySeconds: 60
  periodSeconds: 60
  timeoutSeconds: 10
  failureThreshold: 5
{{- end }}

{{/* What seed.py adds to the fetcher's configuration, as JSON; call with the values of the fetcher. */}}
{{- define "keystead.fetcher.settings" -}}
{{- $files := dict }}
{{- range .clusterHosts }}
{{- $_ := set $files . "/etc/keystead-tokens/cluster" }}
{{- end }}
{{- range $index, $token := .tokens }}
{{- range $token.hosts }}
{{- if hasKey $files . }}
{{- fail (printf "the fetcher has two tokens for %s: name it only once in fetcher.clusterHosts and fetcher.tokens" .) }}
{{- end }}
{{- $_ := set $files . (printf "/etc/keystead-tokens/token-%d" $index) }}
{{- end }}
{{- end }}
{{- $authorityFiles := .clusterHosts | empty | ternary list (list "/seed/cluster/ca.crt") }}
{{- dict "directory" "/etc/keystead-fetcher" "authority" (.authority | default "") "authority_files" $authorityFiles "token_files" $files | toJson }}
{{- end }}

{{/*
A pod with one service and the link that connects it to the others. Call with a dict of
root, component, user, group, resources, annotations, env, antiAffinity,
claim (which of the volumes "state" and "domain" is persistent),
hosts (names of all pods of the workload, if each one has files of its own; otherwise the name of the workload),
places (where the configurations of these pods have the volume "state"),
and for a service that clients reach: port, portName, and certificate (its secret).
User and group IDs come from src/keystead/host/config/service_table.py.
The first container finds out which configuration is for this pod, and names it role.toml and link.toml.
*/}}
{{- define "keystead.pod" -}}
{{- $hasDatabase := and .root.Values.database.authority (has .component (list "coordinator" "authentication" "cryptography" "kmip")) -}}
{{- $fetcher := and (eq .component "authentication") .root.Values.fetcher.enabled .root.Values.fetcher -}}
{{- $proxies := (.service | default dict).trustedProxies -}}
metadata:
  labels:
    {{- include "keystead.labels" . | nindent 4 }}
    keystead/role: {{ .component }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: keystead
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .root.Values.imagePullSecrets }}
  imagePullSecrets: {{ toYaml . | nindent 4 }}
  {{- end }}
  {{- with .root.Values.nodeSelector }}
  nodeSelector: {{ toYaml . | nindent 4 }}
  {{- end }}
  {{- with .root.Values.tolerations }}
  tolerations: {{ toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    runAsUser: {{ include "keystead.user" (list .root .user) }}
    runAsGroup: {{ include "keystead.group" (list .root .group) }}
    fsGroup: {{ include "keystead.group" (list .root .group) }}
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  affinity:
    podAntiAffinity:
      {{- if eq .antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "keystead.labels" . | nindent 14 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "keystead.labels" . | nindent 16 }}
      {{- end }}
  initContainers:
    - name: seed
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext: {{- include "keystead.confined" . | nindent 8 }}
      env:
        {{- if .claim }}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        {{- else }}
        - {name: POD, value: {{ index .hosts 0 }}}
        {{- end }}
        {{- with $fetcher }}
        - {name: FETCHER_SETTINGS, value: {{ include "keystead.fetcher.settings" . | quote }}}
        {{- end }}
        {{- with $proxies }}
        - {name: TRUSTED_PROXIES, value: {{ toJson . | quote }}}
        {{- end }}
      command:
        - /opt/keystead/bin/python
        - /seed/program/seed.py
        - $(POD)
        - /seed/state/{{ if eq .claim "state" }}HOST.{{ end }}
        - /volumes/state
        - /seed/domain/
        - /volumes/domain
        - /seed/links/HOST.
        - /volumes/link
        {{- if .archiver }}
        - /seed/archiver/
        - /volumes/state/archiver
        {{- end }}
      resources: {{- toYaml .root.Values.link.resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        - {name: seed-program, mountPath: /seed/program}
        - {name: seed-state, mountPath: /seed/state}
        - {name: seed-domain, mountPath: /seed/domain}
        - {name: seed-links, mountPath: /seed/links}
        {{- if .archiver }}
        - {name: seed-archiver, mountPath: /seed/archiver}
        {{- end }}
        - {name: state, mountPath: /volumes/state}
        - {name: domain, mountPath: /volumes/domain}
        - {name: link, mountPath: /volumes/link}
        {{- with $fetcher }}
        - {name: fetcher, mountPath: /etc/keystead-fetcher}
        {{- if .clusterHosts }}
        - {name: cluster-authority, mountPath: /seed/cluster}
        {{- end }}
        {{- end }}
        - {name: sockets, mountPath: /run/keystead}
    - name: link
      restartPolicy: Always # a sidecar, which stops after the service has sent its last response
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext:
        runAsUser: {{ include "keystead.user" (list .root 7606) }}
        {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, link, --config, /run/keystead/link.toml]
      ports: [{name: link, containerPort: 7601}]
      readinessProbe:
        exec:
          {{- /* The next module is only restarted once this one has the domain keys of the others. */}}
          command: [keystead, health, --config, /run/keystead/link.toml{{ if eq .component "module" }}, --newest-domain{{ end }}]
        {{- if .claim }}
        # Other pods cannot reach this one for the 30 seconds in which name servers cache its previous address.
        initialDelaySeconds: 35
        {{- end }}
        periodSeconds: 20
        timeoutSeconds: 10
      {{- include "keystead.liveness" "/run/keystead/link.toml" | nindent 6 }}
      resources: {{- toYaml .root.Values.link.resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        - {name: link, mountPath: /var/lib/keystead/link, readOnly: true}
        - {name: sockets, mountPath: /run/keystead}
        - {name: domain, mountPath: /var/lib/keystead/domain}
  containers:
    - name: {{ .component }}
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext: {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, {{ .component }}, --config, /run/keystead/role.toml]
      {{- $env := .env }}
      {{- if eq .component "coordinator" }}{{/* for operators' commands */}}
      {{- $env = append $env (dict "name" "KEYSTEAD_DATA" "value" "/run/keystead/data") }}
      {{- end }}
      {{- if $hasDatabase }}
      {{- $env = concat $env (include "keystead.database.env" .root | fromYamlArray) }}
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
        timeoutSeconds: 10
        failureThreshold: 5
      {{- else }}
      readinessProbe:
        exec: {command: [keystead, health, --config, /run/keystead/role.toml]}
        initialDelaySeconds: 15
        periodSeconds: 20
        timeoutSeconds: 10
      {{- include "keystead.liveness" "/run/keystead/role.toml" | nindent 6 }}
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
        {{- if eq .component "coordinator" }}{{/* its own directory is in memory, but evidence must outlive the pod */}}
        - {name: domain, mountPath: /var/lib/keystead/coordinator/journal, subPath: journal}
        {{- end }}
        {{- if eq .component "authentication" }}{{/* for operators' commands */}}
        - {name: sockets, mountPath: /var/lib/keystead/installation.toml, subPath: authentication-installation.toml, readOnly: true}
        {{- end }}
        {{- if $hasDatabase }}
        - {name: database, mountPath: /etc/keystead-database, readOnly: true}
        {{- end }}
        {{- if .port }}
        - {name: tls, mountPath: /etc/keystead-tls, readOnly: true}
        {{- end }}
    {{- if .archiver }}
    # Runs as a separate user, and sees only its own files and the audit trail's socket. The pod is ready without it.
    - name: archiver
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext:
        runAsUser: {{ include "keystead.user" (list .root 7608) }}
        runAsGroup: {{ include "keystead.group" (list .root 7608) }}
        {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, audit, --config, /etc/keystead/audit.toml]
      envFrom: {{- toYaml .archiver.envFrom | nindent 8 }}
      {{- include "keystead.liveness" "/etc/keystead/audit.toml" | nindent 6 }}
      resources: {{- toYaml .archiver.resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        - {name: state, mountPath: /var/lib/keystead/audit, subPath: archiver}
        - {name: sockets, mountPath: /run/keystead/audit, subPath: audit}
        - {name: sockets, mountPath: /run/keystead/archiver, subPath: archiver}
    {{- end }}
    {{- if .events }}
    # Runs as a separate user, like the archiver. The link of the pod offers its socket to front ends.
    - name: events
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext:
        runAsUser: {{ include "keystead.user" (list .root 7624) }}
        {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, events, --config, /etc/keystead/events.toml]
      {{- include "keystead.liveness" "/etc/keystead/events.toml" | nindent 6 }}
      resources: {{- toYaml .events.resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        - {name: state, mountPath: /var/lib/keystead/events, subPath: events}
        - {name: domain, mountPath: /var/lib/keystead/domain, readOnly: true}
        - {name: sockets, mountPath: /run/keystead/audit, subPath: audit}
        - {name: sockets, mountPath: /run/keystead/events, subPath: events}
    {{- end }}
    {{- if $fetcher }}
    # Runs as a separate user, and sees no file of the authentication service and no socket but its own. No other
    # container sees its bearer tokens.
    - name: fetcher
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext:
        runAsUser: {{ include "keystead.user" (list .root 7626) }}
        {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, fetcher, --config, /etc/keystead-fetcher/fetcher.toml]
      env: {{- $fetcher.env | default list | toYaml | nindent 8 }}
      {{- include "keystead.liveness" "/etc/keystead-fetcher/fetcher.toml" | nindent 6 }}
      resources: {{- toYaml $fetcher.resources | nindent 8 }}
      volumeMounts:
        - {name: configuration, mountPath: /etc/keystead, readOnly: true}
        - {name: fetcher, mountPath: /etc/keystead-fetcher, readOnly: true}
        {{- if or $fetcher.clusterHosts $fetcher.tokens }}
        - {name: fetcher-tokens, mountPath: /etc/keystead-tokens, readOnly: true}
        {{- end }}
        - {name: sockets, mountPath: /run/keystead/fetcher, subPath: fetcher}
    {{- end }}
    {{- if .root.Values.metrics.enabled }}
    - name: metrics
      image: {{ .root.Values.image }}
      imagePullPolicy: {{ .root.Values.imagePullPolicy }}
      securityContext:
        runAsUser: {{ include "keystead.user" (list .root 7609) }}
        {{- include "keystead.confined" . | nindent 8 }}
      args: [serve, metrics, --config, /run/keystead/metrics.toml]
      ports: [{name: metrics, containerPort: 9464}]
      {{- include "keystead.liveness" "/run/keystead/metrics.toml" | nindent 6 }}
      resources: {{- toYaml .root.Values.metrics.resources | nindent 8 }}
      volumeMounts:
        - {name: sockets, mountPath: /run/keystead}
    {{- end }}
  volumes:
    - name: configuration
      configMap: {name: keystead-configuration}
    - name: seed-program
      configMap: {name: keystead-seed}
    - name: seed-domain
      {{- include "keystead.documents" .root | nindent 6 }}
    # All pods of a workload have the same volumes. Only the first container sees the keys of the others.
    - name: seed-state
      projected:
        sources:
          {{- range .hosts }}
          {{- if eq $.claim "state" }}
          - secret: {name: {{ . }}-first-files, optional: true}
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
              items: [{key: operator_key, path: {{ . }}.operator_key}]
          {{- end }}
    {{- if .archiver }}
    - name: seed-archiver
      secret: {secretName: keystead-archiver}
    {{- end }}
    {{- with $fetcher }}
    - name: fetcher
      emptyDir: {medium: Memory, sizeLimit: 2Mi}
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
    {{- if $hasDatabase }}
    - name: database
      configMap: {name: keystead-database}
    {{- end }}
    {{- if .port }}
    - name: tls
      secret: {secretName: {{ .certificate }}}
    {{- end }}
{{- end }}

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
    - metadata: {name: {{ .claim }}}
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
