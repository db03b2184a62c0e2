# Alerts for Prometheus: add this file to rule_files. Each alert states the next step for its recipient.
#
# severity is "critical" if customers notice it already, or if somebody tampers with the service. Otherwise it is "warning".
#
# Alerts that combine hosts group by job and namespace, so that one installation cannot hide the fault of another. The process label
# names an additional region.
groups:
  - name: keystead
    rules:
      - alert: KeysteadNoModule
        expr: max by (job, namespace, region) (keystead_modules_connected) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No security module of {{ $labels.region }} accepts requests, so no key there can be used.
          next_step: Run "keystead status" where the modules run, and read their logs. Do not delete a module's files.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadNoFrontEnd
        # Every front end reports this metric, and a pod that cannot start has no series at all.
        expr: count by (job, namespace) (keystead_ready) unless count by (job, namespace) (keystead_database_standby_in_use)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No front end reports metrics, so probably no key can be used.
          next_step: Run "keystead status". On Kubernetes, look for pods that are pending or missing.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadErrors
        # This uses 2 % of a 30-day error budget (99.9 % success) within an hour. The short window ends the alert soon.
        expr: |
          sum by (job, namespace) (rate(keystead_requests_total{outcome="server_error"}[1h]))
            / sum by (job, namespace) (rate(keystead_requests_total[1h])) > 0.0144
          and
          sum by (job, namespace) (rate(keystead_requests_total{outcome="server_error"}[5m]))
            / sum by (job, namespace) (rate(keystead_requests_total[5m])) > 0.0144
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of all requests fail through no fault of the clients.'
          next_step: Look at keystead_request_errors_total and at "request_failed" in the front ends' logs.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadRecordsAltered
        # increase() misses a refusal before the first scrape, and the age is lost when the module restarts.
        expr: increase(keystead_records_altered[10m]) > 0 or keystead_records_altered_age_seconds < 600
        labels: {severity: critical}
        annotations:
          summary: Somebody altered records in the repository, and {{ $labels.member }} refused them.
          next_step: Unless a host was in emergency mode, find out who wrote to the repository, then restore it from a backup (docs/how-to/health-and-metrics.md).
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadChangesLost
        expr: keystead_lost_changes > 0
        labels: {severity: critical}
        annotations:
          summary: The database has gone back in time and lacks {{ $value }} changes. Affected keys and most changes are refused.
          next_step: Run "keystead repository losses", then "keystead repository recover" (docs/how-to/disaster-recovery.md#recover-the-changes).
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadKeyRolledBack
        expr: keystead_rolled_back_keys > 0 or increase(keystead_module_rolled_back_records_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The rows of a key were replaced by older ones or deleted, so the key is refused.
          next_step: Run "keystead repository losses" (docs/how-to/disaster-recovery.md#recover-the-changes).
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadKeysHeld
        expr: keystead_held_keys > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Keys are due after a jump of the clock, downtime or a restore. They are refused, but not destroyed.'
          next_step: Check the clock, and run "keystead status" (docs/how-to/wrong-clock.md).
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadEndingKeyRequested
        expr: keystead_requested_ending_keys > 0
        labels: {severity: warning}
        annotations:
          summary: Clients still ask for a key that is held or pending deletion.
          next_step: Run "keystead status", which names the key, and have it undeleted if it is needed (docs/how-to/undelete-a-key.md).
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadKeyMaterialExpiring
        expr: keystead_key_material_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: Imported key material expires within a week.
          next_step: Run "keystead status", which names the key, and have its owner import the material again with a later expiry.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadJournalCopyFailing
        expr: keystead_journal_copy_failing == 1 or keystead_key_index_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot update its copy of the change journal, so it may not notice lost changes.'
          next_step: Look for journal_not_copied or keys_not_compared in the coordinator's log (docs/how-to/disaster-recovery.md#recover-the-changes).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadNoPrimary
        # Longer than a failover takes.
        expr: keystead_database_standby_in_use == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} reaches no primary of the database. It changes no keys, and soon uses none either.'
          next_step: Run "keystead status" there, and see docs/how-to/database-failover.md if no standby takes over.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadDatabaseServerMissing
        expr: max by (job, namespace, host, standing) (keystead_database_server{standing=~"away|behind"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The database's server on {{ $labels.host }} is {{ $labels.standing }}, so it cannot take over.
          next_step: Start it there, or have it copy the database again (docs/how-to/database-failover.md).
          runbook: docs/how-to/troubleshooting.md#hosts-are-lost

      - alert: KeysteadDatabaseDiskFull
        # Earlier than the handover, at 128 MiB.
        expr: min by (job, namespace, host) (keystead_database_disk_free_bytes) < 2^30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The database's server on {{ $labels.host }} has less than a gigabyte of disk space left.
          next_step: Free some space there (docs/how-to/database-failover.md).
          runbook: docs/how-to/troubleshooting.md#disks-fill-up

      - alert: KeysteadUnsafePatroni
        expr: min by (job, namespace, host, version) (keystead_database_patroni_safe) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.host }} runs Patroni {{ $labels.version }}, which can lose keys in a failover.'
          next_step: Run deploy/systemd/install and "keystead upgrade host" there (docs/how-to/database-failover.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadNoCoordinator
        # A pod that cannot start has no series at all.
        expr: |
          max by (job, namespace, process) (keystead_coordinator_leads) == 0
          or (count by (job, namespace) (keystead_ready) unless count by (job, namespace) (keystead_coordinator_leads))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No coordinator leads. Keys can be used, but the domain cannot change, and no key rotates, ends or is backed up.
          next_step: Check that the coordinators run and reach the repository. Their logs say what they wait for.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadProcessDown
        expr: keystead_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.process }} does not answer.'
          next_step: Read its log. If it does not run, start it; if it runs and is stuck, restart it.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadProcessNotReady
        expr: keystead_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.process }} runs but cannot do its job.'
          next_step: Run "keystead health" with its configuration, which says why. A restart does not help.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadProcessCrashing
        # A process that is down at the moment of a scrape reports nothing.
        expr: max_over_time(keystead_recent_crashes[5m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.process }} has crashed {{ $value }} times within 15 minutes.'
          next_step: Read its log. If that shows no error, check whether it runs out of memory. The alert ends by itself.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadSelfTestFailing
        # Each new reason begins another series, which would restart the two minutes.
        expr: max without (reason) (keystead_self_test_failed) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.process }} cannot use {{ $labels.target }}.'
          next_step: Run "keystead status" for the reason. Repair the disk or the object store, and keep the files.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadNoMetrics
        expr: absent(keystead_ready)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Nothing reports metrics of Keystead, so no other alert can fire.
          next_step: Check the metrics exporter (keystead-metrics), and that Prometheus reaches it.
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadExporterDown
        expr: up{job=~"(?i).*keystead.*"} == 0 or (up == 0 and on (job, instance) last_over_time(keystead_up[7d]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} reports no metrics, so no other alert can fire for it.'
          next_step: Check that host, its metrics exporter (keystead-metrics), and that Prometheus reaches it.
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadInstallationDelayed
        expr: keystead_installation_delayed == 1
        labels: {severity: warning}
        annotations:
          summary: A change of the domain waits for a member.
          next_step: Run "keystead domain status", which names the member and its trouble, and start or repair it.
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadRotationStuck
        expr: keystead_rotation_stuck == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The rotation of domain keys cannot go on.
          next_step: Run "keystead rotation status". If it waits for a quorum, have operators sign the request that it names.
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadDomainKeyNotDropped
        # Only the leader reports this, so each new leader or pod begins another series.
        # The second line requires the history to reach back two weeks.
        expr: |
          min by (job, namespace, process) (min_over_time(keystead_domain_keys{standing="retired"}[14d])) > 0
          and max by (job, namespace, process) (last_over_time(keystead_domain_keys{standing="retired"}[1d] offset 14d)) > 0
        labels: {severity: warning}
        annotations:
          summary: A domain key has been retired for two weeks, and shredded keys are destroyed only when it is dropped.
          next_step: Run "keystead rotation status" for what is missing, then request the drop (docs/how-to/rotate-domain-keys.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadHsmUnavailable
        expr: keystead_module_hsm_unavailable == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The HSM of {{ $labels.process }} is unavailable or lacks its root secret, so that module cannot start again.
          next_step: Do not stop the module or its host. Repair the HSM (docs/how-to/hardware-security-modules.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadNoBackup
        expr: keystead_backup_restorable == 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: There is no backup, or the last one lacks root secrets or needs a domain key that has been dropped.
          next_step: Run "keystead backup setup" (docs/how-to/back-up-and-restore.md). If the alert stays, follow "keystead status".
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadBackupNeverProved
        expr: keystead_backup_timestamp_seconds > 0 unless on (job, instance, process) keystead_backup_tested_timestamp_seconds
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: All backups are unencrypted and untested. Anyone who finds one can act as the root user.
          next_step: Run "keystead backup setup" (docs/how-to/back-up-and-restore.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadBackupNotProved
        expr: time() - keystead_backup_tested_timestamp_seconds > 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: The last backup that was {{ $labels.result }} is {{ $value | humanizeDuration }} old.
          next_step: Follow "keystead status" (docs/how-to/back-up-and-restore.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadBackupDrillDue
        expr: time() - keystead_backup_drill_timestamp_seconds > 180 * 86400
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: No drill of the last 180 days has opened the backups with {{ $labels.way }}.
          next_step: Run the drill that "keystead status" prints, with the secrets from your safe (docs/how-to/back-up-and-restore.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadWorkFailing
        expr: keystead_work_failing_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: Background work on {{ $labels.instance }} keeps failing with {{ $labels.event }}.
          next_step: Look for that event in the service's log (docs/reference/logs.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadFullBackupFailing
        expr: keystead_full_backup_failing == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The last full backup of {{ $labels.instance }} was not stored, failed its test, is damaged, or competes with another history.
          next_step: Follow "keystead status" on that host (docs/how-to/back-up-and-restore.md).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadContinuousBackupBehind
        expr: keystead_continuous_backup_lag_seconds > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The backup target of {{ $labels.instance }} lacks the changes of the last {{ $value | humanizeDuration }}.
          next_step: Check the target, and look for continuous_backup_failed in the coordinator's log (docs/reference/backups.md#targets).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadContinuousBackupNeedsFullBackup
        expr: keystead_continuous_backup_needs_full_backup == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The newest changes in the backup target of {{ $labels.instance }} cannot be applied to its last full backup.
          next_step: Run the backup command that "keystead status" prints on that host (docs/reference/backups.md#targets).
          runbook: docs/how-to/troubleshooting.md#backups-and-maintenance

      - alert: KeysteadHostRolledBack
        expr: keystead_continuous_backup_host_rolled_back == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has older users, domain documents or backup settings than its backup target. Revoked access keys may work.'
          next_step: Run "keystead status" on that host, and follow its advice (docs/reference/backups.md#targets).
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadAuditDiskFull
        expr: predict_linear(keystead_audit_trail_free_bytes[6h], 7 * 24 * 3600) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.process }} will be full within a week. A module without space answers nothing.
          next_step: Archive old parts of the audit trail, or enlarge the disk (docs/how-to/audit-trail.md).
          runbook: docs/how-to/troubleshooting.md#disks-fill-up

      - alert: KeysteadAuditTrailBroken
        expr: keystead_audit_trail_breaks > 0 or keystead_audit_trail_blocked_cleanups > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.process }} has found audit files that were removed, truncated or replaced.'
          next_step: Run "keystead status" on that host, and follow its advice (docs/how-to/audit-trail.md).
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadAuditTrailNotSigned
        expr: time() - keystead_audit_trail_signature_timestamp_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.process }} has not signed its audit trail for five minutes.'
          next_step: Look for "audit trail not signed" in its log. Its disk is probably full or broken.
          runbook: docs/how-to/troubleshooting.md#disks-fill-up

      - alert: KeysteadAuditTrailNotArchived
        expr: keystead_audit_trail_missing_parts > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.destination }} does not accept audit trails, which stay on the disks of the modules meanwhile.'
          next_step: Read the archiver's log, and check that destination (docs/how-to/audit-trail.md).
          runbook: docs/how-to/troubleshooting.md#disks-fill-up

      - alert: KeysteadEventsNotIndexed
        expr: keystead_events_behind_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Accounts cannot look up the newest events of {{ $labels.instance }}.
          next_step: Read the event reader's log. Its disk is probably full, or a module does not answer.
          runbook: docs/how-to/troubleshooting.md#disks-fill-up

      - alert: KeysteadCertificateExpires
        expr: |
          keystead_certificate_expiration_timestamp_seconds - time() < 14 * 24 * 3600
          unless keystead_certificate_expiration_timestamp_seconds - time() > keystead_certificate_lifetime_seconds / 4
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate of a front end expires in {{ $value | humanizeDuration }}.
          next_step: Replace the files that tls_cert and tls_key name. The front end loads them by itself.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadKmipClientExpires
        expr: |
          keystead_kmip_client_expiration_timestamp_seconds - time() < 30 * 24 * 3600
          unless keystead_kmip_client_expiration_timestamp_seconds - time() > keystead_kmip_client_lifetime_seconds / 4
        labels: {severity: warning}
        annotations:
          summary: A certificate of the KMIP client {{ $labels.client }} expires within 30 days, or has expired.
          next_step: Run keystead kmip renew, install the new certificate on the client, and revoke the old one.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadKmipClientLacksPermissions
        expr: keystead_kmip_client_permitted == 0
        labels: {severity: warning}
        annotations:
          summary: The policies of the KMIP client {{ $labels.client }} do not let it get its keys.
          next_step: If its policy was deleted, run keystead kmip restore-policy.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadRepositoryFails
        expr: increase(keystead_database_failures_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The repository keeps failing "{{ $labels.call }}" for {{ $labels.process }}.
          next_step: Check the database server, or the disk of the SQLite file, and the logs of that process.
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadClocksDiffer
        expr: abs(keystead_host_clock_offset_seconds) >= 5 or abs(keystead_database_clock_offset_seconds) >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: This host's clock and another one differ by {{ $value | humanizeDuration }}, so requests can fail.
          next_step: Run "keystead status" on each host to see whose clock is wrong, and synchronize it (docs/explanation/several-hosts.md).
          runbook: docs/how-to/troubleshooting.md#requests-fail

      - alert: KeysteadUsersWentBack
        # A service that starts on a restored database counts that before the first scrape, so increase() sees no rise.
        expr: |
          increase(keystead_register_went_back_total[10m]) > 0
          or (keystead_register_went_back_total > 0 unless keystead_register_went_back_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: The database had older users and access keys than {{ $labels.process }}, which stored the newest again.
          next_step: Find out who restored the database. To keep the older ones, see docs/how-to/users-and-roles.md.
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadRevocationsMissing
        expr: keystead_register_lacks_key == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The newest users cannot be read by {{ $labels.process }}, which may accept revoked credentials.
          next_step: Start the other hosts, and repair the link to them. If one is lost, see docs/how-to/users-and-roles.md.
          runbook: docs/how-to/troubleshooting.md#data-is-missing-or-outdated

      - alert: KeysteadHostNotConnected
        expr: keystead_host_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: This host has no link to {{ $labels.host }}.
          next_step: Check the network between the hosts. The logs of both links say who refused whom.
          runbook: docs/how-to/troubleshooting.md#hosts-are-lost
