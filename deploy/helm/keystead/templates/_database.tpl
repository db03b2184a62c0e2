{{/*
The password and the authority of the database; call each with the root. The kubelet updates the mounted files when
their Secrets change, and services read them for each new connection.
*/}}
{{- define "keystead.database.env" -}}
{{- $env := list }}
{{- if or .Values.database.authority .Values.database.authoritySecret }}
{{- $env = append $env (dict "name" "PGSSLMODE" "value" "verify-full") }}
{{- $env = append $env (dict "name" "PGSSLROOTCERT" "value" "/etc/keystead-database/authority.crt") }}
{{- end }}
{{- if .Values.database.passwordSecret }}
{{- $env = append $env (dict "name" "KEYSTEAD_DATABASE_PASSWORD_FILE" "value" "/etc/keystead-database/password") }}
{{- end }}
{{- toYaml $env }}
{{- end }}

{{- define "keystead.database.mount" -}}
- {name: database, mountPath: /etc/keystead-database, readOnly: true}
{{- end }}

{{- define "keystead.database.volume" -}}
{{- $database := .Values.database -}}
- name: database
  projected:
    sources:
      {{- if $database.authoritySecret }}
      {{- /* Only this key: the Secret of an authority can also have its private key. */}}
      - secret:
          name: {{ $database.authoritySecret | quote }}
          items: [{key: {{ $database.authorityKey | quote }}, path: authority.crt}]
      {{- else }}
      - configMap: {name: keystead-database, optional: {{ not $database.authority }}}
      {{- end }}
      {{- with $database.passwordSecret }}
      - secret:
          name: {{ . | quote }}
          items: [{key: {{ $database.passwordKey | quote }}, path: password}]
      {{- end }}
{{- end }}
