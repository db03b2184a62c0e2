{{- include "keystead.defaults" . -}}
{{- /* Rejects changes that would stop pods which cannot start again. These checks need a cluster, so "helm template" skips them. */}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace "keystead-configuration").data }}
{{- $configured := . }}
{{- $modules := 0 }}
{{- range keys . }}
{{- if regexMatch "^module-[0-9]+[.]toml$" . }}
{{- $modules = add1 $modules }}
{{- end }}
{{- end }}
{{- if ne (int $modules) (int $.Values.modules.count) }}
{{- fail (printf "the domain was founded with %d modules: add --set modules.count=%d" $modules $modules) }}
{{- end }}
{{- if and (eq (int $.Values.authentication.replicas) 2) (not (hasKey . "authentication-1.toml")) }}
{{- fail "the domain was founded with one authentication service: add --set authentication.replicas=1, and see \"From version 0.2 on Kubernetes\" in docs/how-to/upgrade.md" }}
{{- end }}
{{- $configMaps := int (get . "domain-size.json" | default "{}" | fromJson).config_maps }}
{{- if gt $configMaps (int ($.Values.domainConfigMaps | default 10)) }}
{{- fail (printf "the domain's documents fill %d ConfigMaps: add --set domainConfigMaps=%d" $configMaps $configMaps) }}
{{- end }}
{{- $options := dict "archiver" "--audit-archive" "events" "--events" "fetcher" "--issuer-host" "identity" "--identity" }}
{{- range $service, $option := $options }}
{{- $file := printf "%s.toml" (eq $service "archiver" | ternary "audit" $service) }}
{{- if and (get $.Values $service).enabled (not (hasKey $configured $file)) }}
{{- fail (printf "the domain was founded without %s: add --set %s.enabled=false" $option $service) }}
{{- end }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "keystead-coordinator" }}
{{- $installed := int64 .spec.template.spec.securityContext.runAsUser }}
{{- $wanted := int64 (include "keystead.user" (list $ 7602)) }}
{{- if ne $installed $wanted }}
{{- $first := eq (int .spec.template.spec.securityContext.fsGroup) 7612 | ternary 0 (sub $installed 2) }}
{{- fail (printf "the files on the volumes belong to other users: add --set firstUserId=%d" $first) }}
{{- end }}
{{- end }}

{{- /* Last, because upgrade-from-0.2 continues if this is the only failed check. The claims outlive "helm uninstall". */}}
{{- range $number := untilStep 1 (int (add1 .Values.modules.count)) 1 }}
{{- $name := printf "keystead-module-%d" $number }}
{{- $former := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "state-%s-0" $name) }}
{{- $present := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "state-%s" $name) }}
{{- if or (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name) (and $former (not $present)) }}
{{- fail "the modules of version 0.2 need their volumes under new names: see \"From version 0.2 on Kubernetes\" in docs/how-to/upgrade.md" }}
{{- end }}
{{- end }}
