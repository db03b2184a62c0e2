{{- include "keystead.defaults" . -}}
{{- with .Values.backup.reader }}
{{- $claim := include "keystead.backups.claim" $ }}
{{- /* The files belong to the coordinator's user. The nightly job had that of the authentication service. */}}
{{- $user := empty $claim | ternary 7603 7602 }}
{{- $workload := empty $claim | ternary $.Values.authentication $.Values.coordinator }}
# Only deploy/helm/copy-backups renders this pod.
apiVersion: v1
kind: Pod
metadata:
  generateName: keystead-backup-reader-
spec:
  {{- $placement := include "keystead.placement" (merge (dict "root" $) $workload) | fromYaml }}
  {{- if $.Values.serviceAccount.create }}{{/* the account may be gone with the release */}}
  {{- $_ := unset $placement "serviceAccountName" }}
  {{- end }}
  {{- toYaml $placement | nindent 2 }}
  nodeName: {{ empty $claim | ternary "" .node | quote }}
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: {{ include "keystead.user" (list $ $user) }}
    runAsGroup: {{ include "keystead.group" (list $ (add $user 10)) }}
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: reader
      {{- include "keystead.image" $ | nindent 6 }}
      securityContext: {{- include "keystead.confined" $ | nindent 8 }}
      command: [/opt/keystead/bin/python, -c, import time; time.sleep(86400)]
      workingDir: /backups
      resources: {{- toYaml $.Values.link.resources | nindent 8 }}
      volumeMounts: [{name: backups, mountPath: /backups, readOnly: true{{ if $claim }}, subPath: keystead{{ end }}}]
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: {{ $claim | default $.Values.backup.claim | default "keystead-backups" | quote }}}
{{- end }}
