{{- include "keystead.defaults" . -}}
{{- if .Values.identity.enabled }}
{{- $identity := dict "root" $ "component" "identity" "user" 7623 "group" 7623 "claim" "" }}
{{- $identity = merge $identity (dict "name" "keystead-identity" "port" 7690 "portName" "identity") }}
{{- $identity = merge $identity (dict "hosts" (list "keystead-identity") "places" (list "identity")) }}
{{- $identity = merge $identity (dict "certificate" "keystead-identity-tls") }}
{{ include "keystead.served" (merge $identity .Values.identity) }}
{{- end }}
