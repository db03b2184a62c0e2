"""The metrics that a security module does not report, the counters behind them, and the list of all metrics.

Counting only increments numbers, so it adds almost nothing to a request. Samples are built when the metrics are read.
Label values are chosen by the program or its operator, never by a customer.
"""

from bisect import bisect_left
from collections.abc import Iterator
from functools import partial
from typing import Final

from keystead.core import common_metrics, disk_growth, module_metrics
from keystead.core.common_metrics import (
    Metric,
    Sample,
    define_metric,
)

BUCKET_BOUNDS_SECONDS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
"""Upper bounds of a histogram's buckets. One more bucket counts all longer durations."""
_define_front_end_metric = partial(define_metric, "front end")

PROCESS_UP_METRIC: Final = define_metric(
    "each process, at the exporter", "gauge", "keystead_up", "1 if the process responds, else 0"
)

FRONT_END_REQUESTS_METRIC: Final = _define_front_end_metric(
    "counter",
    "keystead_requests_total",
    "Requests by operation and outcome: success, client_error, throttled or server_error",
    "operation",
    "outcome",
)
REQUEST_ERRORS_METRIC: Final = _define_front_end_metric(
    "counter", "keystead_request_errors_total", "Failed requests by the error code returned to the client", "error"
)
REQUEST_DURATION_METRIC: Final = _define_front_end_metric(
    "histogram",
    "keystead_request_duration_seconds",
    "Time from the last byte of a request to its response",
    "operation",
)
HTTP_CONNECTIONS_METRIC: Final = _define_front_end_metric(
    "gauge", "keystead_http_connections", "Open client connections"
)
HTTP_REJECTIONS_METRIC: Final = _define_front_end_metric(
    "counter", "keystead_http_rejections_total", "Invalid HTTP requests, each of which closes its connection", "reason"
)
_PEER_LABELS = ("peer", "region")
QUEUE_LENGTH_METRIC: Final = _define_front_end_metric(
    "gauge", "keystead_queue_items", "Requests queued for security modules or the authentication service", *_PEER_LABELS
)
QUEUE_WAIT_METRIC: Final = _define_front_end_metric(
    "summary", "keystead_queue_wait_seconds", "Time that the first request of a batch waited to be sent", *_PEER_LABELS
)
BATCH_DURATION_METRIC: Final = _define_front_end_metric(
    "summary", "keystead_batch_duration_seconds", "Time from sending a batch of requests to its response", *_PEER_LABELS
)
BATCHED_REQUESTS_METRIC: Final = _define_front_end_metric(
    "counter", "keystead_batch_items_total", "Requests in completed batches", *_PEER_LABELS
)
CERTIFICATE_EXPIRY_METRIC: Final = _define_front_end_metric(
    "gauge",
    "keystead_certificate_expiration_timestamp_seconds",
    "Earliest expiry in the TLS certificate chain, as Unix time",
)
CERTIFICATE_LIFETIME_METRIC: Final = _define_front_end_metric(
    "gauge", "keystead_certificate_lifetime_seconds", "Whole period of validity of the certificate that expires first"
)
HOST_CLOCK_OFFSET_METRIC: Final = _define_front_end_metric(
    "gauge",
    "keystead_host_clock_offset_seconds",
    "Minimum time by which another host's clock is ahead of this host's",
    "host",
)
HOST_READY_METRIC: Final = _define_front_end_metric(
    "gauge", "keystead_host_ready", "1 if another host reports that it is ready", "host"
)
HOST_CERTIFICATE_EXPIRY_METRIC: Final = _define_front_end_metric(
    "gauge",
    "keystead_host_certificate_expiration_timestamp_seconds",
    "Expiry of another host's TLS certificate, as Unix time",
    "host",
)
HOST_CERTIFICATE_LIFETIME_METRIC: Final = _define_front_end_metric(
    "gauge", "keystead_host_certificate_lifetime_seconds", "Whole period of validity of that certificate", "host"
)
DATABASE_CLOCK_OFFSET_METRIC: Final = _define_front_end_metric(
    "gauge",
    "keystead_database_clock_offset_seconds",
    "Minimum time by which the database's clock is ahead of this host's",
)
DATABASE_STANDBY_IN_USE_METRIC: Final = _define_front_end_metric(
    "gauge", "keystead_database_standby_in_use", "1 while keys are read from a standby, because no primary responds"
)
_define_database_metric = partial(define_metric, "front end, coordinator")
DATABASE_CALL_DURATION_METRIC: Final = _define_database_metric(
    "histogram",
    "keystead_database_duration_seconds",
    "Duration of database calls by type: fetch (quick queries), scan (long queries) or write",
    "region",
    "call",
)
DATABASE_FAILURES_METRIC: Final = _define_database_metric(
    "counter", "keystead_database_failures_total", "Database calls that failed or timed out", "region", "call"
)
UNSTORED_USES_METRIC: Final = _define_front_end_metric(
    "counter", "keystead_unstored_uses_total", "Successful requests whose use of a key could not be stored", "region"
)
CONNECTED_MODULES_METRIC: Final = define_metric(
    "front end, authentication service",
    "gauge",
    "keystead_modules_connected",
    "Security modules that accept requests",
    "region",
)

_define_coordinator_metric = partial(define_metric, "coordinator")

COORDINATOR_IS_LEADER_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_coordinator_leads", "1 while this coordinator is the leader"
)
DOMAIN_VERSION_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_domain_version", "Domain version that every member has installed"
)
PENDING_DOMAIN_VERSION_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_installation_version", "Domain version that is being installed, or 0"
)
DOMAIN_CHANGE_OVERDUE_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_installation_delayed", "1 while an installation is delayed"
)
MODULE_DELAYS_DOMAIN_CHANGE_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_member_waited_for", "1 while an installation waits for this member", "member"
)
SECURITY_MODULE_REACHABLE_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_member_reachable", "1 while the coordinator can reach this member", "member"
)
TAMPERED_KEY_RECORDS_METRIC: Final = _define_coordinator_metric(
    "gauge",
    "keystead_records_altered",
    "Requests that this member has rejected since it started because a key record was tampered with",
    "member",
)
TAMPER_ALARM_AGE_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_records_altered_age_seconds", "Time since that number last rose; absent while it is 0", "member"
)


DOMAIN_KEY_COUNT_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_domain_keys", "Number of domain keys by status: active or retired", "standing"
)
LAST_BACKUP_TIME_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_backup_timestamp_seconds", "Time of the last backup, as Unix time; 0 if there is none"
)
BACKUP_RESTORABLE_METRIC: Final = _define_coordinator_metric(
    "gauge",
    "keystead_backup_restorable",
    "1 if the last backup needs no dropped domain key, and its own root secrets, a recovery member or an HSM open it",
)
BACKUP_TEST_TIME_METRIC: Final = _define_coordinator_metric(
    "gauge",
    "keystead_backup_tested_timestamp_seconds",
    "Time of the last encrypted backup that passed its test, as Unix time, by result: proved or checked",
    "result",
)
BACKUP_DRILL_TIME_METRIC: Final = _define_coordinator_metric(
    "gauge",
    "keystead_backup_drill_timestamp_seconds",
    "Time of the last drill, as Unix time, by recovery key, recovery member or modules with an HSM; 0 if there is none",
    "way",
)
LOST_DATABASE_WRITES_METRIC: Final = define_metric(
    "coordinator",
    "gauge",
    "keystead_lost_changes",
    "Committed changes of keys that the database lacks, until an operator recovers them or accepts the loss",
)
ROLLED_BACK_KEYS_METRIC: Final = define_metric(
    "coordinator", "gauge", "keystead_rolled_back_keys", "Keys that are blocked because their rows were rolled back"
)
HELD_KEYS_METRIC: Final = define_metric(
    "coordinator", "gauge", "keystead_held_keys", "Keys that are due, but are kept until the clock is confirmed"
)
REQUESTED_ENDING_KEYS_METRIC: Final = define_metric(
    "coordinator",
    "gauge",
    "keystead_requested_ending_keys",
    "Keys, held or pending deletion, that clients have asked for in the last three days",
)
MATERIAL_EXPIRY_METRIC: Final = define_metric(
    "coordinator",
    "gauge",
    "keystead_key_material_expiry_timestamp_seconds",
    "When the next imported key material expires, as Unix time; may be missing if that is more than a week away",
)
KEY_INDEX_FAILING_METRIC: Final = define_metric(
    "coordinator", "gauge", "keystead_key_index_failing", "1 while this host cannot compare the keys with its index"
)
JOURNAL_COPY_FAILING_METRIC: Final = define_metric(
    "coordinator",
    "gauge",
    "keystead_journal_copy_failing",
    "1 while this host cannot update its copy of the change journal, and so may not detect lost changes",
)
_define_backup_metric = partial(define_metric, "coordinator, with a continuous backup", "gauge")
CONTINUOUS_BACKUP_LAG_METRIC: Final = _define_backup_metric(
    "keystead_continuous_backup_lag_seconds", "Time since the backup target last had every change"
)
CONTINUOUS_BACKUP_FAILING_METRIC: Final = _define_backup_metric(
    "keystead_continuous_backup_failing", "1 if the last attempt to update the backup target failed"
)
FULL_BACKUP_NEEDED_METRIC: Final = _define_backup_metric(
    "keystead_continuous_backup_needs_full_backup",
    "1 while this host's last full backup plus the backup target cannot restore the current state",
)
FULL_BACKUP_FAILING_METRIC: Final = _define_backup_metric(
    "keystead_full_backup_failing",
    "1 if the last automatic full backup was not stored, failed its test, is damaged, or competes with another history",
)
HOST_ROLLBACK_DETECTED_METRIC: Final = _define_backup_metric(
    "keystead_continuous_backup_host_rolled_back",
    "1 if the backup target had newer users, domain documents or backup settings; reset by the next full backup",
)
ROTATION_IN_PROGRESS_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_rotation_open", "1 while a domain key rotation is in progress"
)
ROTATION_STUCK_METRIC: Final = _define_coordinator_metric(
    "gauge",
    "keystead_rotation_stuck",
    "1 while a domain key rotation is blocked, for example because a quorum has to sign",
)
KEYS_LEFT_TO_REWRAP_METRIC: Final = _define_coordinator_metric(
    "gauge", "keystead_rotation_remaining_keys", "Keys that a rotation still has to rewrap"
)

AUTHENTICATION_RESULTS_METRIC: Final = define_metric(
    "authentication service",
    "counter",
    "keystead_authentication_verdicts_total",
    "Requests by verdict: authentic, or the error. Health checks count as MissingAuthenticationTokenException",
    "verdict",
)

IDENTITY_STORE_BYTES_METRIC: Final = define_metric(
    "authentication service", "gauge", "keystead_identity_store_bytes", "Size of the encrypted identity store"
)
IDENTITY_STORE_UPGRADED_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_register_has_own_keys",
    "1 if users, sessions and buckets are encrypted under rotatable keys; 0 if under a single fixed key",
)
IDENTITY_STORE_ROLLBACKS_METRIC: Final = define_metric(
    "authentication service",
    "counter",
    "keystead_register_went_back_total",
    "Number of times that the shared database had an older identity store than this host",
)
IDENTITY_TRAIL_FAILING_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_audit_trail_failing",
    "1 while the service cannot write its audit trail, and so refuses new sessions and changes of users",
)
IDENTITY_STORE_KEY_MISSING_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_register_lacks_key",
    "1 while the shared database has a newer identity store whose key no other host provides",
)
KMIP_CERTIFICATE_EXPIRY_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_kmip_client_expiration_timestamp_seconds",
    "Earliest expiry among the registered certificates of a KMIP client, as Unix time",
    "client",
)
KMIP_CERTIFICATE_LIFETIME_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_kmip_client_lifetime_seconds",
    "Whole period of validity of the client's certificate that expires first",
    "client",
)
KMIP_CLIENT_PERMITTED_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_kmip_client_permitted",
    "0 if the policies or the permissions boundary of a KMIP client allow it to get no object at all",
    "client",
)
UNGUARDED_CREATOR_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_unguarded_key_creator",
    "1 for each principal that has the job create without the Deny that keeps it from destroying named keys",
    "principal",
    "prefix",
)
WIDE_ERASER_METRIC: Final = define_metric(
    "authentication service",
    "gauge",
    "keystead_wide_key_eraser",
    "1 for each job erase of an earlier version, which also shreds keys that have a name outside its prefix",
    "principal",
    "prefix",
)
IDENTITY_SERVICE_HOSTNAMES_METRIC: Final = define_metric(
    "identity service",
    "gauge",
    "keystead_identity_names",
    "Number of public host names for which signed requests are accepted; 0 if all but the front end's are",
)

KMIP_CONNECTIONS_METRIC: Final = define_metric(
    "KMIP service", "gauge", "keystead_kmip_connections", "Open client connections"
)

INVALID_LIFECYCLE_RULES_METRIC: Final = define_metric(
    "storage service",
    "gauge",
    "keystead_invalid_lifecycle_buckets",
    "Buckets with invalid lifecycle rules, which can delete too much",
)

_define_key_store_metric = partial(define_metric, "key store service")
KEY_STORE_REQUEST_DURATION_METRIC: Final = _define_key_store_metric(
    "histogram", "keystead_key_store_duration_seconds", "Duration of modules' requests to custom key stores", "task"
)
KEY_STORE_FAILED_METRIC: Final = _define_key_store_metric(
    "gauge", "keystead_key_store_failed", "1 for each custom key store whose connection has failed", "store"
)
KEY_STORE_ERRORS_METRIC: Final = _define_key_store_metric(
    "counter",
    "keystead_key_store_errors_total",
    "Failed key store requests by the error code returned",
    "task",
    "error",
)

UNARCHIVED_AUDIT_FILES_METRIC: Final = define_metric(
    "archiver",
    "gauge",
    "keystead_audit_trail_missing_parts",
    "Finished audit files that an archive or log collector does not have yet",
    "destination",
)

EVENT_INDEX_LAG_METRIC: Final = define_metric(
    "event reader",
    "gauge",
    "keystead_events_behind_seconds",
    "Time since the event index was last up to date, for the module that lags most",
)

EVENT_INDEX_REACH_METRIC: Final = define_metric(
    "event reader",
    "gauge",
    "keystead_events_complete_since_timestamp_seconds",
    "Time from which lookups find all events, as Unix time; 0 if they reach the start of the audit trails",
)

DATABASE_SERVER_STATE_METRIC: Final = define_metric(
    "database agent",
    "gauge",
    "keystead_database_server",
    "1 for the current state of each host's database server: primary, synchronous, standby, behind or away",
    "host",
    "standing",
)
_define_database_agent_metric = partial(define_metric, "database agent", "gauge")
PATRONI_SAFE_FOR_FAILOVER_METRIC: Final = _define_database_agent_metric(
    "keystead_database_patroni_safe", "0 if a host's Patroni can lose keys in a failover, else 1", "host", "version"
)
DATABASE_DISK_FREE_BYTES_METRIC: Final = _define_database_agent_metric(
    "keystead_database_disk_free_bytes", "Free disk space of each host's database server", "host"
)
DATABASE_MEMBERS_METRIC: Final = _define_database_agent_metric(
    "keystead_database_members", "Hosts in the database's etcd cluster. With one, commits wait for no standby"
)
OLD_DATA_DIRECTORIES_METRIC: Final = _define_database_agent_metric(
    "keystead_database_former_copies", "Old data directories that each host's database server has set aside", "host"
)

_define_link_metric = partial(define_metric, "link")
HOST_CONNECTED_METRIC: Final = _define_link_metric(
    "gauge", "keystead_host_connected", "1 while this host is connected to the other host", "host"
)
HOST_TIME_METRIC: Final = _define_link_metric("gauge", "keystead_host_time_seconds", "This host's clock, as Unix time")

METRICS: Final[dict[str, Metric]] = {
    metric.name: metric
    for metric in (
        *vars(common_metrics).values(),
        *vars(disk_growth).values(),
        *vars(module_metrics).values(),
        *globals().values(),
    )
    if isinstance(metric, Metric)
}
"""Every metric by its name, in the order of the reference page. Define new ones above this list."""


class BatchStatistics:
    """Counts the batches of requests sent to another process. Owned by one event loop."""

    __slots__ = ("answered", "duration", "items", "sent", "wait")

    def __init__(self) -> None:
        """Start all counters at zero."""
        self.sent = self.answered = self.items = 0
        self.wait = self.duration = 0.0

    def count_sent_batch(self, wait: float) -> None:
        """Record that a batch was sent after its first request had been queued for ``wait`` seconds."""
        self.sent += 1
        self.wait += wait

    def count_completed_batch(self, items: int, duration: float) -> None:
        """Count a batch whose response has arrived."""
        self.answered += 1
        self.items += items
        self.duration += duration

    def collect_samples(self, waiting: int, *labels: str) -> Iterator[Sample]:
        """Return all samples; ``waiting`` is the length of the queue."""
        yield QUEUE_LENGTH_METRIC.sample(waiting, *labels)
        yield Sample(QUEUE_WAIT_METRIC.name, labels, self.wait, (self.sent,))
        yield Sample(BATCH_DURATION_METRIC.name, labels, self.duration, (self.answered,))
        yield BATCHED_REQUESTS_METRIC.sample(self.items, *labels)


class DurationHistogram:
    """Counts durations in buckets. Owned by one event loop."""

    __slots__ = ("counts", "total")

    def __init__(self) -> None:
        """Start with empty buckets."""
        self.counts = [0] * (len(BUCKET_BOUNDS_SECONDS) + 1)
        self.total = 0.0

    def add(self, seconds: float) -> None:
        """Record a duration in the histogram."""
        self.counts[bisect_left(BUCKET_BOUNDS_SECONDS, seconds)] += 1
        self.total += seconds

    def collect_samples(self, metric: Metric, *labels: str) -> Iterator[Sample]:
        """Yield the histogram's sample, unless no duration was counted yet."""
        if any(self.counts):
            yield Sample(metric.name, labels, self.total, tuple(self.counts))
