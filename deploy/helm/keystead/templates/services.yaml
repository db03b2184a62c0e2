{{- include "keystead.defaults" . -}}
{{- $coordinator := dict "root" $ "component" "coordinator" "user" 7602 "group" 7612 "claim" "domain" "start" 0 "partition" 0 }}
{{- $coordinator = merge $coordinator (dict "hosts" (list "keystead-coordinator")) .Values.coordinator }}
{{- $size := .Values.coordinator.storage.size | default (include "keystead.coordinatorVolumeSize" .) }}
{{- $_ := set $coordinator "storage" (merge (dict "size" $size) .Values.coordinator.storage) }}
{{ include "keystead.stateful" $coordinator }}
---
{{- $hosts := list "keystead-authentication" }}
{{- if eq (int .Values.authentication.replicas) 2 }}
{{- $hosts = append $hosts "keystead-authentication-1" }}
{{- end }}
{{- $authentication := dict "root" $ "component" "authentication" "user" 7603 "group" 7613 "claim" "state" "start" 0 }}
{{- $authentication = merge $authentication (dict "places" (list "authentication")) }}
{{- $authentication = merge $authentication (dict "hosts" $hosts "partition" 0) .Values.authentication }}
{{ include "keystead.stateful" $authentication }}
