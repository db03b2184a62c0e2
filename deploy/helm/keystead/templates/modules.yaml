{{- include "keystead.defaults" . -}}
{{- $hosts := list }}
{{- $places := list }}
{{- range $number := untilStep 1 (int (add1 .Values.modules.count)) 1 }}
{{- $hosts = append $hosts (printf "keystead-module-%d" $number) }}
{{- $places = append $places (printf "module-%d" $number) }}
{{- end }}
{{- $module := dict "root" $ "component" "module" "user" 7601 "group" 7611 "claim" "state" "start" 1 }}
{{- $module = merge $module (dict "hosts" $hosts "places" $places) .Values.modules }}
{{ include "keystead.stateful" $module }}
