{{- include "keystead.defaults" . -}}
{{- /* An installation goes on, because it may be a restore with saved values. Its check fails without a target. */}}
{{- if and .Values.backup.enabled .Release.IsUpgrade }}
{{- $values := empty .Values.backup.target | ternary "backup.enabled=false,backup.target=TARGET, where TARGET is s3://BUCKET/PREFIX or pvc://CLAIM" "backup.enabled=false" }}
{{- fail (printf "the chart no longer has the nightly job of backup.enabled: add --set %s. The job's volume and its files stay. See \"Replace the nightly job\" in docs/reference/breaking-changes.md" $values) }}
{{- end }}

{{- /* Rejects changes that would stop pods. These checks need a cluster, so "helm template" skips them. */}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace "keystead-configuration").data }}
{{- $next := add1 $.Values.modules.count }}
{{- if lookup "v1" "Secret" $.Release.Namespace (printf "keystead-module-%d-first-files" $next) }}
{{- fail (printf "the domain was founded with more than %v modules: set modules.count to their number" $.Values.modules.count) }}
{{- end }}
{{- if and (eq (int $.Values.authentication.replicas) 2) (lookup "apps/v1" "StatefulSet" $.Release.Namespace "keystead-module-1") }}
{{- fail "version 0.2 has one authentication service: add --set authentication.replicas=1, and see \"From version 0.2 on Kubernetes\" in docs/reference/breaking-changes.md" }}
{{- end }}
{{- $configMaps := int (get . "domain-size.json" | default "{}" | fromJson).config_maps }}
{{- if gt $configMaps (int ($.Values.domainConfigMaps | default 10)) }}
{{- fail (printf "the domain's documents fill %d ConfigMaps: add --set domainConfigMaps=%d" $configMaps $configMaps) }}
{{- end }}
{{- $firstFiles := (lookup "v1" "Secret" $.Release.Namespace "keystead-authentication-first-files").data | default dict }}
{{- $secrets := get $firstFiles "keystead-authentication.pieces.json" | b64dec | default "[]" | fromJsonArray | len | add1 }}
{{- if and $.Release.IsInstall (gt (int $secrets) (int ($.Values.firstFilesSecrets | default 1))) }}
{{- fail (printf "the identity store fills %d Secrets: add --set firstFilesSecrets=%d" $secrets $secrets) }}
{{- end }}
{{- with include "keystead.backups.claim" $ }}
{{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace .) }}
{{- fail (printf "the coordinator could not start, because the namespace has no claim %s for backup.target: create it first, or choose another target. See \"Back up without a bucket\" in docs/how-to/kubernetes.md#back-up" .) }}
{{- end }}
{{- end }}
{{- if and $.Values.archiver.enabled (not (or $.Values.archiver.destinations (hasKey . "audit.toml"))) }}
{{- fail "the archiver has no destination: set archiver.destinations" }}
{{- end }}
{{- $fetcher := $.Values.fetcher }}
{{- if and $fetcher.enabled (not (or $fetcher.hosts $fetcher.clusterHosts $fetcher.tokens (hasKey . "fetcher.toml"))) }}
{{- fail "the fetcher has no host to contact: set fetcher.hosts" }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "keystead-coordinator" }}
{{- $image := (first .spec.template.spec.containers).image }}
{{- if and (eq $.Values.image "keystead") (ne $image "keystead") }}
{{- fail (printf "this would replace the image %s by the default, and may drop your other values: add --reset-then-reuse-values, or --set image=keystead:latest if you mean that image" $image) }}
{{- end }}
{{- $installed := int64 .spec.template.spec.securityContext.runAsUser }}
{{- $wanted := int64 (include "keystead.user" (list $ 7602)) }}
{{- if ne $installed $wanted }}
{{- $first := eq (int .spec.template.spec.securityContext.fsGroup) 7612 | ternary 0 (sub $installed 2) }}
{{- fail (printf "the files on the volumes belong to other users: add --set firstUserId=%d" $first) }}
{{- end }}
{{- end }}

{{- /* After the others, because upgrade-from-0.2 continues if this is the first failed check. The claims outlive "helm uninstall". */}}
{{- range $number := untilStep 1 (int (add1 .Values.modules.count)) 1 }}
{{- $name := printf "keystead-module-%d" $number }}
{{- $former := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "state-%s-0" $name) }}
{{- $present := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "state-%s" $name) }}
{{- if or (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name) (and $former (not $present)) }}
{{- fail "the modules of version 0.2 need their volumes under new names: see \"From version 0.2 on Kubernetes\" in docs/reference/breaking-changes.md" }}
{{- end }}
{{- end }}

{{- /* Helm cannot read the format level in the database. "keystead upgrade status" can, and then sets this annotation. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "keystead-coordinator" }}
{{- if lt (dig "metadata" "annotations" "keystead/min-format-level" "0" . | atoi) 12 }}
{{- fail (printf "only version 0.12 with a finished upgrade can run beside this version. To check that, run this with the new version, and follow its steps: keystead --namespace %s upgrade status" $.Release.Namespace) }}
{{- end }}
{{- end }}
