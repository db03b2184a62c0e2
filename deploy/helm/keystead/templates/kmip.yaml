{{- include "keystead.defaults" . -}}
{{- if .Values.kmip.enabled }}
{{- $kmip := dict "root" $ "component" "kmip" "user" 7628 "group" 7628 "claim" "" }}
{{- $kmip = merge $kmip (dict "name" "keystead-kmip" "port" 5696 "portName" "kmip") }}
{{- $kmip = merge $kmip (dict "hosts" (list "keystead-kmip") "places" (list "kmip")) }}
{{- $kmip = merge $kmip (dict "certificate" "keystead-kmip-tls") }}
{{ include "keystead.served" (merge $kmip .Values.kmip) }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keystead-kmip
spec:
  podSelector:
    matchLabels: {keystead/role: kmip}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{protocol: TCP, port: 5696}]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
  egress:
    - {{- include "keystead.egress" (list .Values.networkPolicy.database "TCP") | nindent 6 }}
{{- end }}
{{- end }}
