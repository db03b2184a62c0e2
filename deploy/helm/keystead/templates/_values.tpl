{{/*
The values from which a pod's first container writes its configuration, as JSON; call with the dict of keystead.pod.
src/keystead/host/config/pod_values.py reads them. A change restarts the pod, so each pod gets only what concerns it.
*/}}
{{- define "keystead.values" -}}
{{- $all := .root.Values }}
{{- $config := dict "role" (.config | default dict) }}
{{- $values := dict "config" $config "modules" (int $all.modules.count) "metrics" (not (not $all.metrics.enabled)) }}
{{- if ne .component "module" }}
{{- $_ := set $values "authentication_replicas" (int $all.authentication.replicas) }}
{{- end }}
{{- if and .usesDatabase $all.database.url }}
{{- $_ := set $values "database_url" $all.database.url }}
{{- end }}
{{- if and $all.events.enabled (has .component (list "module" "cryptography")) }}
{{- $_ := set $values "events" true }}
{{- end }}
{{- if and $all.backup.target (eq .component "coordinator") }}
{{- $_ := set $values "backups" true }}
{{- end }}
{{- with .events }}
{{- $_ := set $config "events" (.config | default dict) }}
{{- end }}
{{- with .archiver }}
{{- $_ := set $values "archives" (.destinations | default list) }}
{{- $_ := set $config "audit" (.config | default dict) }}
{{- end }}
{{- with .fetcher }}
{{- $_ := set $values "fetcher" (include "keystead.values.fetcher" . | fromJson) }}
{{- end }}
{{- with (.service | default dict).trustedProxies }}
{{- $_ := set $values "trusted_proxies" . }}
{{- end }}
{{- toJson $values }}
{{- end }}

{{/* Call with the values of the fetcher. */}}
{{- define "keystead.values.fetcher" -}}
{{- $files := dict }}
{{- range .clusterHosts }}
{{- $_ := set $files . "/etc/keystead-tokens/cluster" }}
{{- end }}
{{- range $index, $token := .tokens }}
{{- range $token.hosts }}
{{- if hasKey $files . }}
{{- fail (printf "the fetcher has two tokens for %s: name it only once in fetcher.clusterHosts and fetcher.tokens" .) }}
{{- end }}
{{- $_ := set $files . (printf "/etc/keystead-tokens/token-%d" $index) }}
{{- end }}
{{- end }}
{{- $authorityFiles := .clusterHosts | empty | ternary list (list "/seed/cluster/ca.crt") }}
{{- dict "hosts" (.hosts | default list) "authority" (.authority | default "") "authority_files" $authorityFiles "token_files" $files | toJson }}
{{- end }}
