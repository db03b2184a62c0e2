{{- include "keystead.defaults" . -}}
{{- $frontEnd := dict "root" $ "component" "cryptography" "user" 7604 "group" 7604 "claim" "" }}
{{- $frontEnd = merge $frontEnd (dict "name" "keystead" "port" 7600 "portName" "kms") }}
{{- $frontEnd = merge $frontEnd (dict "hosts" (list "keystead-cryptography") "places" (list "cryptography")) }}
{{- $frontEnd = merge $frontEnd (dict "certificate" "keystead-tls") }}
{{ include "keystead.served" (merge $frontEnd .Values.cryptography) }}
