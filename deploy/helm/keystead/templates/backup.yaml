{{- include "keystead.defaults" . -}}
{{- if .Values.backup.enabled }}
{{- $root := . }}
{{- $kept := list "coordinator" "cryptography" }}
{{- $linked := list "coordinator" "cryptography" "authentication" }}
{{- range $number := untilStep 1 (int (add1 .Values.modules.count)) 1 }}
{{- $linked = append $linked (printf "module-%d" $number) }}
{{- end }}
{{- if eq (int .Values.authentication.replicas) 2 }}
{{- $linked = append $linked "authentication-1" }}
{{- end }}
{{- range $service := list "identity" "kmip" }}
{{- if (get $.Values $service).enabled }}
{{- $kept = append $kept $service }}
{{- $linked = append $linked $service }}
{{- end }}
{{- end }}
{{- if not .Values.backup.claim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: keystead-backups
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storage.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources: {requests: {storage: {{ .Values.backup.storage.size }}}}
---
# With WaitForFirstConsumer, a claim is bound only when a pod uses it, and "helm --wait" waits for that. This job does
# nothing but use it, on the node where backups run. A job cannot be changed, so its name depends on its content.
{{- $firstConsumer := include "keystead.backup.firstConsumer" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: keystead-bind-backups-{{ sha256sum $firstConsumer | trunc 8 }}
  labels: {{- include "keystead.labels" (dict "component" "bind-backups") | nindent 4 }}
spec:
  template: {{- $firstConsumer | nindent 4 }}
---
{{- end }}
# It gathers the files of all services into one data directory. Those of the modules stay where they are.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: keystead-backup
  labels: {{- include "keystead.labels" (dict "component" "backup") | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ .Values.backup.deadlineSeconds }}
      template:
        metadata: {{- include "keystead.metadata" (merge (dict "root" . "component" "backup") .Values.backup) | nindent 10 }}
        spec:
          {{- include "keystead.backup.pod" . | nindent 10 }}
          initContainers:
            - name: seed
              image: {{ .Values.image }}
              imagePullPolicy: {{ .Values.imagePullPolicy }}
              securityContext: {{- include "keystead.confined" . | nindent 16 }}
              env: [{name: STAGING_DIRECTORY, value: /backups/.staging}]
              command:
                - /opt/keystead/bin/python
                - /seed/program/seed.py
                - keystead-cryptography # whose link can supply the domain's documents
                {{- range $kept }}
                - /seed/{{ . }}/
                - /data/{{ . }}
                {{- end }}
                {{- range $linked }}
                - /seed/hosts/keystead-{{ . }}.
                - /data/hosts/keystead-{{ . }}
                {{- end }}
                - /seed/settings/
                - /data
                - /seed/domain/
                - /data/domain
                - /seed/hosts/keystead-cryptography.
                - /volumes/link
              resources: {{- toYaml .Values.link.resources | nindent 16 }}
              volumeMounts:
                - {name: configuration, mountPath: /etc/keystead, readOnly: true}
                - {name: seed-program, mountPath: /seed/program}
                {{- range $kept }}
                - {name: seed-{{ . }}, mountPath: /seed/{{ . }}}
                {{- end }}
                - {name: seed-hosts, mountPath: /seed/hosts}
                - {name: seed-settings, mountPath: /seed/settings}
                - {name: seed-domain, mountPath: /seed/domain}
                - {name: data, mountPath: /data}
                - {name: domain, mountPath: /data/domain}
                - {name: link, mountPath: /volumes/link}
                - {name: backups, mountPath: /backups}
                - {name: sockets, mountPath: /run/keystead}
            - name: link
              restartPolicy: Always # a sidecar of the next containers
              image: {{ .Values.image }}
              imagePullPolicy: {{ .Values.imagePullPolicy }}
              securityContext:
                runAsUser: {{ include "keystead.user" (list $ 7606) }}
                {{- include "keystead.confined" . | nindent 16 }}
              args: [serve, link, --config, /run/keystead/link.toml]
              resources: {{- toYaml .Values.link.resources | nindent 16 }}
              volumeMounts:
                - {name: configuration, mountPath: /etc/keystead, readOnly: true}
                - {name: link, mountPath: /var/lib/keystead/link, readOnly: true}
                - {name: sockets, mountPath: /run/keystead}
                - {name: domain, mountPath: /var/lib/keystead/domain}
          {{- if .Values.backup.upload }}
            - {{- include "keystead.backup" . | nindent 14 }}
          containers:
            {{- $upload := deepCopy .Values.backup.upload }}
            {{- $usual := dict "name" "upload" "securityContext" (include "keystead.confined" . | fromYaml) }}
            {{- $_ := set $usual "volumeMounts" (list (dict "name" "backups" "mountPath" "/backups" "readOnly" true)) }}
            - {{- mergeOverwrite $usual $upload | toYaml | nindent 14 }}
          {{- else }}
          containers:
            - {{- include "keystead.backup" . | nindent 14 }}
          {{- end }}
          volumes:
            - name: configuration
              configMap: {name: keystead-configuration}
            - name: seed-program
              configMap: {name: keystead-seed}
            {{- range $kept }}
            - name: seed-{{ . }}
              secret: {secretName: keystead-{{ . }}}
            {{- end }}
            - name: seed-hosts
              projected:
                sources:
                  {{- range $linked }}
                  - secret:
                      name: keystead-{{ . }}-link
                      items:
                        - {key: operator_key, path: keystead-{{ . }}.operator_key}
                        - {key: operator_key.pub, path: keystead-{{ . }}.operator_key.pub}
                  {{- end }}
            - name: seed-settings
              configMap:
                name: keystead-configuration
                items: [{key: installation.toml, path: installation.toml}, {key: modules.toml, path: modules.toml}]
            - name: seed-domain
              {{- include "keystead.documents" . | nindent 14 }}
            - name: authentication
              persistentVolumeClaim: {claimName: state-keystead-authentication-0, readOnly: true}
            - name: data
              emptyDir: {medium: Memory, sizeLimit: 64Mi}
            - name: domain
              emptyDir: {}
            - name: link
              emptyDir: {medium: Memory, sizeLimit: 1Mi}
            - name: sockets
              emptyDir: {medium: Memory, sizeLimit: 16Mi}
            {{- include "keystead.database.volume" . | nindent 12 }}
            {{- with .Values.backup.keysSecret }}
            - name: keys
              secret: {secretName: {{ . | quote }}}
            - name: scratch
              emptyDir: {medium: Memory, sizeLimit: 768Mi}
            {{- end }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ .Values.backup.claim | default "keystead-backups" }}}
{{- end }}
{{- define "keystead.backup" -}}
name: backup
image: {{ .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext: {{- include "keystead.confined" . | nindent 2 }}
args: [backup, --data, /data, --to, /backups, --keep, {{ .Values.backup.keep | quote }}{{ if .Values.backup.keysSecret }}, --encrypt-with, /keys/backup.keys{{ end }}]
env: {{- include "keystead.database.env" . | fromYamlArray | concat .Values.backup.env | default list | toYaml | nindent 2 }}
resources: {{- toYaml .Values.backup.resources | nindent 2 }}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: domain, mountPath: /data/domain}
  - {name: authentication, mountPath: /data/authentication, readOnly: true}
  - {name: data, mountPath: /var/lib/keystead/coordinator, subPath: coordinator} # the password of the database
  - {name: backups, mountPath: /backups}
  # Backups are assembled here if other users can write to the volume. An emptyDir would put secrets on the node's disk.
  - {name: backups, mountPath: /tmp, subPath: .staging}
  {{- if .Values.backup.keysSecret }}
  - {name: keys, mountPath: /keys, readOnly: true}
  - {name: scratch, mountPath: /dev/shm} # for the secrets of a backup, until they are encrypted
  {{- end }}
  {{- include "keystead.database.mount" . | nindent 2 }}
{{- end }}

{{/* The user and the placement of pods that use the backup volume. */}}
{{- define "keystead.backup.pod" -}}
restartPolicy: OnFailure
{{ include "keystead.placement" (merge (dict "root" .) .Values.authentication) }}
# The user of the authentication service, whose volume can only be mounted on one node.
securityContext:
  runAsNonRoot: true
  runAsUser: {{ include "keystead.user" (list $ 7603) }}
  runAsGroup: {{ include "keystead.group" (list $ 7613) }}
  fsGroup: {{ include "keystead.group" (list $ 7613) }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
affinity:
  podAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {statefulset.kubernetes.io/pod-name: keystead-authentication-0}
{{- end }}

{{- define "keystead.backup.firstConsumer" -}}
metadata:
  {{- with .Values.backup.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
  labels: {{- merge (include "keystead.labels" (dict "component" "bind-backups") | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "keystead.backup.pod" . | nindent 2 }}
  containers:
    - name: bind
      image: {{ .Values.image }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      securityContext: {{- include "keystead.confined" . | nindent 8 }}
      args: [--version]
      resources: {{- toYaml .Values.link.resources | nindent 8 }}
      volumeMounts: [{name: backups, mountPath: /backups, readOnly: true}]
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: keystead-backups}
{{- end }}
