{{/*
The containers that take backups if backup.target is set; call each with the dict of keystead.pod. They run as the user
of their pod's service, whose files they read, but that service does not see their mounts.
See src/keystead/admin/backup/pods.
*/}}
{{- define "keystead.backups.container" -}}
{{- if and .root.Values.backup.target .claim }}
- name: backup
  {{- include "keystead.image" .root | nindent 2 }}
  securityContext: {{- include "keystead.confined" . | nindent 4 }}
  command: [/opt/keystead/bin/python, -m, keystead.admin.backup.pods]
  env:
    - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- if eq .component "coordinator" }}
    - {name: BACKUP_VALUES, value: {{ include "keystead.backups.values" .root | quote }}}
    {{- range concat (.env | default list) (include "keystead.database.env" .root | fromYamlArray) }}
    - {{ toJson . }}
    {{- end }}
  {{- end }}
  resources: {{- toYaml .root.Values.backup.resources | nindent 4 }}
  volumeMounts:
    - {name: configuration, mountPath: /var/lib/keystead/installation.toml, subPath: installation.toml, readOnly: true}
    - {name: domain, mountPath: /var/lib/keystead/domain, readOnly: true}
    - {name: backup-memory, mountPath: /dev/shm, subPath: private} # all containers of a pod share the usual one
    {{- if eq .component "coordinator" }}
    - {name: sockets, mountPath: /run/keystead}
    - {name: state, mountPath: /etc/keystead-coordinator, readOnly: true}
    - {name: domain, mountPath: /var/lib/keystead/coordinator, subPath: coordinator}
    - {name: backup-scratch, mountPath: /tmp, subPath: private}
    - {name: backup-writer, mountPath: /etc/keystead-backup-writer, readOnly: true}
    {{- include "keystead.backups.targetMount" .root | nindent 4 }}
    {{- include "keystead.database.mount" .root | nindent 4 }}
    - {name: seed-configuration, mountPath: /objects/keystead-configuration, readOnly: true}
    {{- range include "keystead.backups.secrets" .root | fromJsonArray }}
    - {name: {{ . }}, mountPath: /objects/{{ . }}, readOnly: true}
    {{- end }}
    {{- else }}
    - {name: sockets, mountPath: /run/keystead/backup, subPath: backup}
    - {name: state, mountPath: /volumes/state}
    {{- end }}
{{- end }}
{{- end }}

{{/* What the coordinator needs to upload. It ships the identity store only if that service has a directory. */}}
{{- define "keystead.backups.mounts" -}}
{{- if and .root.Values.backup.target (eq .component "coordinator") }}
{{ include "keystead.backups.targetMount" .root }}
- {name: sockets, mountPath: /var/lib/keystead/authentication, subPath: authentication, readOnly: true}
- {name: backup-scratch, mountPath: /tmp, subPath: coordinator} # SQLite sorts large tables there
{{- end }}
{{- end }}

{{/* The claim that backup.target names, if any; call with the root. */}}
{{- define "keystead.backups.claim" -}}
{{- if hasPrefix "pvc://" (toString .Values.backup.target) }}{{ trimPrefix "pvc://" .Values.backup.target }}{{ end }}
{{- end }}

{{/* The volume, or the bucket's credentials; call with the root. The subPath hides any unencrypted files of the former nightly job. */}}
{{- define "keystead.backups.targetMount" -}}
{{- with include "keystead.backups.claim" . -}}
- {name: backup-target, mountPath: /backups/{{ . }}, subPath: keystead}
{{- else -}}
- {name: bucket, mountPath: /etc/keystead-bucket, readOnly: true}
{{- end }}
{{- end }}

{{/* The first container creates the directories "private". */}}
{{- define "keystead.backups.seedMounts" -}}
{{- if and .root.Values.backup.target .claim }}
- {name: backup-memory, mountPath: /volumes/backup-memory}
{{- if eq .component "coordinator" }}
- {name: backup-scratch, mountPath: /volumes/backup-scratch}
{{- end }}
{{- end }}
{{- end }}

{{- define "keystead.backups.volumes" -}}
{{- if and .root.Values.backup.target .claim }}
# For a backup and its tested copy. Each has the identity store four times, and the domain's history.
- name: backup-memory
  emptyDir: {medium: Memory, sizeLimit: 768Mi}
{{- if eq .component "coordinator" }}
- name: backup-scratch
  emptyDir: {}
# A missing Secret must stop only the backups, which "keystead status" then reports.
- name: backup-writer
  secret: {secretName: keystead-backup-writer, optional: true}
{{- with include "keystead.backups.claim" .root }}
- name: backup-target
  persistentVolumeClaim: {claimName: {{ . | quote }}}
{{- else }}
- name: bucket
  secret: {secretName: {{ .root.Values.backup.bucketSecret | quote }}, optional: true}
{{- end }}
{{- range include "keystead.backups.secrets" .root | fromJsonArray }}
- name: {{ . }}
  secret: {secretName: {{ . }}, optional: true}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The following yield JSON; call them with the root. These are the services whose volumes have secrets. */}}
{{- define "keystead.backups.services" -}}
{{- $services := slice (list "authentication" "authentication-1") 0 (int .Values.authentication.replicas) }}
{{- range $index := until (int .Values.modules.count) }}
{{- $services = append $services (printf "module-%d" (add1 $index)) }}
{{- end }}
{{- toJson $services }}
{{- end }}

{{/* Those of a service that is switched off are included, because its clients may still trust its certificate. */}}
{{- define "keystead.backups.secrets" -}}
{{- $names := list "keystead-tls" "keystead-identity-tls" "keystead-kmip-tls" }}
{{- range list "coordinator" "cryptography" "identity" "kmip" }}
{{- $names = concat $names (list (printf "keystead-%s" .) (printf "keystead-%s-link" .)) }}
{{- end }}
{{- range include "keystead.backups.services" . | fromJsonArray }}
{{- $names = append $names (printf "keystead-%s-link" .) }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{- define "keystead.backups.values" -}}
{{- $backup := .Values.backup }}
{{- $values := dict "namespace" .Release.Namespace "target" (replace "pvc://" "/backups/" $backup.target) "keep" (int $backup.keep) "keep_days" (int $backup.keepDays) }}
{{- set $values "services" (include "keystead.backups.services" . | fromJsonArray) | toJson }}
{{- end }}
