{{/*
Adds the defaults of the values that an earlier chart did not have. Every template calls this first, with the root.

"helm upgrade --reuse-values" replaces values.yaml with that of the installed chart, so new values would be missing.
In any other case, a value is missing because the operator has removed it with null, and it must not come back.
files/defaults.yaml is a copy of values.yaml, which Helm hides from templates. Flux would drop a symbolic link.

Helm promises no order of rendering, so no template can leave this call to another. Helm checks values.schema.json
before the defaults are added, so the schema must not require a new value. Reused values keep an earlier default
that has changed since.
*/}}
{{- define "keystead.defaults" -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | fromYaml }}
{{- if ne (toString .Values.valuesVersion) (toString $defaults.valuesVersion) }}
{{- include "keystead.defaults.add" (list .Values $defaults) }}
{{- end }}
{{- end }}

{{/* Call with a list of values and their defaults. Helm's "merge" would also replace false, 0 and "". */}}
{{- define "keystead.defaults.add" -}}
{{- $values := first . }}
{{- range $name, $default := last . }}
{{- if not (hasKey $values $name) }}
{{- $_ := set $values $name $default }}
{{- else if and (kindIs "map" $default) (kindIs "map" (get $values $name)) }}
{{- include "keystead.defaults.add" (list (get $values $name) $default) }}
{{- end }}
{{- end }}
{{- end }}
