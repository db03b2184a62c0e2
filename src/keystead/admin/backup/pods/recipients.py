"""``keystead --namespace NAME backup setup`` and ``recipient``. Recovery keys stay on the operator's computer."""

import dataclasses
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.pods import keys, objects
from keystead.admin.backup.settings import setup
from keystead.admin.backup.settings.key_changes import KeyChange
from keystead.admin.backup.settings.setup import SetupOptions
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pipe import Message
from keystead.admin.cluster.pod_facts import collect_pod_facts
from keystead.admin.cluster.remote_command import run_in_pod
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state.continuous_files import read_policy
from keystead.backup.state.state_files import decode_state_file
from keystead.core.backup.recipients import Evidence
from keystead.core.failures import FailureCode
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ForbiddenError, FormatError, OperatorError, UnreachableError, UsageError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config import pods
from keystead.host.exit_status import ExitStatus
from keystead.host.waiting import poll
from keystead.output.result import Dialog, Remark, Result

_ROLES_WITH_PINS: Final = (service_names.SECURITY_MODULE, service_names.AUTHENTICATION_SERVICE)
_SECRET_TIMEOUT_SECONDS: Final = 150
"""A kubelet can take two minutes to update a mounted Secret."""


class PinRequest(Message, frozen=True):
    """Asks for a volume's pin, after replacing it if one is given."""

    pin: keys.Pin | None = None


class WaitRequest(Message, frozen=True):
    """Waits until the writer uses the keys with this digest. The answer is what keeps it from that."""

    digest: str
    is_finished: bool = False
    """Whether the writer must also have stopped reporting an unfinished change."""


class ReplacedKeysRequest(Message, frozen=True):
    """Asks for the fingerprints of the recovery keys that these have replaced."""

    current: Sequence[str]


class KeyChangeRecord(Message, frozen=True):
    """Records in the database which recovery keys an operator has removed, and which ones the backups are for."""

    removed: Sequence[str]
    trusted: Sequence[str]
    dates: dict[str, int]
    """When the former recipients were created."""


class CurrentBackupRequest(Message, frozen=True):
    """Asks for the last backup, if it is current and nothing is wrong with the backups."""


def set_up_backups(cluster: Cluster, options: SetupOptions, dialog: Dialog) -> Result:
    """Pin the recipients on every volume, and take a backup; raises OperatorError."""
    if options.target or options.s3_settings or options.keep or options.keep_days is not None:
        raise UsageError(
            "on Kubernetes, the target and the retention are values of the chart",
            "omit --to, --s3-settings, --keep and --keep-days; see docs/how-to/kubernetes.md#back-up",
        )
    change = KeyChange.for_setup(
        options.recovery_key, is_new_key_wanted=options.is_new_key_wanted, root_secrets=options.root_secrets
    )
    return change_keys(cluster, change, dialog)


def change_keys(cluster: Cluster, change: KeyChange, dialog: Dialog) -> Result:
    """Change the record in the Secret, derive every volume's pin from it, and take a backup; raises OperatorError."""
    secret, pins = _read_secret(cluster), _read_all_pins(cluster)
    record = _select_pinned_keys(secret, pins)
    if record != secret.keys and not (change.request.given or change.request.removed):
        raise ForbiddenError(
            f"the Secret {keys.SECRET_NAME} differs from what the modules have pinned",
            "find out who changed it, and repeat this with --recovery-key",
        )
    replaced = _ask_coordinator(cluster, ReplacedKeysRequest(record.fingerprints), frozenset[str])
    evidence = Evidence(has_key=any(pins.values()), known=frozenset(secret.keys.fingerprints), replaced=replaced)
    chosen = change.approve(record, evidence, dialog).apply(record, evidence)
    is_recorded = chosen == secret.keys and not secret.is_changing and change.request.given not in replaced
    if is_recorded and all(pin == secret.build_pin(pods.parse_pod_name(name)) for name, pin in pins.items()):
        (current,) = _ask_coordinator(cluster, CurrentBackupRequest(), tuple[StoredBackupReport | None])
        if current is not None and tuple(current.recipients) == chosen.fingerprints:
            lines = [setup.describe_recipients(chosen, is_unchanged=True), setup.describe_stored_backup(current)]
            return Result(report=asdict(current) | {"further_regions": []}, changed=False, lines=lines)
    if change.file is not None:
        objects.warn_about_recovery_key(change.file, dialog)
    return replace(_use_keys(cluster, secret, chosen, list(pins), dialog), changed=True)


def _ask_coordinator[T](cluster: Cluster, request: Message, answer: type[T]) -> T:
    coordinator = cluster.find_pod(service_names.COORDINATOR_SERVICE)
    with cluster.connect(coordinator.name, service_names.COORDINATOR_SERVICE) as pipe:
        return pipe.call(request, answer)


def pin_new_volumes(cluster: Cluster, dialog: Dialog) -> bool:
    """Give volumes without a pin the recipients that the modules have pinned, and return whether any got one."""
    running = [pod for pod in cluster.list_pods() if pods.BACKUP_SERVICE in pod.containers]
    pins = {pod.name: _exchange_pin(cluster, pod.name) for pod in running if pod.role in _ROLES_WITH_PINS}
    unpinned = [name for name, pin in pins.items() if pin is None]
    if not unpinned:
        return False
    secret = _read_secret(cluster)
    if not secret.keys.recipients or _select_pinned_keys(secret, pins) != secret.keys:
        command = format_command("backup", "setup", "--recovery-key", "FILE")
        dialog.report_progress(f"warning: backups leave out {', '.join(unpinned)}; next: {command}")
        return False
    for name in unpinned:
        _exchange_pin(cluster, name, secret.build_pin(pods.parse_pod_name(name)))
    return True


def _use_keys(
    cluster: Cluster, former: keys.WriterSecret, chosen: WriterKeys, names: Sequence[str], dialog: Dialog
) -> Result:
    coordinator = cluster.find_pod(service_names.COORDINATOR_SERVICE)
    is_changing = former.is_changing or (bool(former.keys.recipients) and former.keys != chosen)
    secret = dataclasses.replace(former.replace_keys(chosen), is_changing=is_changing)
    # New pins with the old Secret would stop the backups.
    cluster.apply([objects.build_writer_secret(secret)], "--dry-run=server")
    # First, because a command that is repeated after an interruption may no longer see what was removed.
    removed = sorted(set(former.keys.fingerprints) - set(chosen.fingerprints))
    _ask_coordinator(cluster, KeyChangeRecord(removed, chosen.fingerprints, former.keys.dates), bool)
    if is_changing:
        cluster.apply([objects.build_writer_secret(dataclasses.replace(former, is_changing=True))])
    try:
        for name in names:
            _exchange_pin(cluster, name, secret.build_pin(pods.parse_pod_name(name)))
        cluster.apply([objects.build_writer_secret(secret)])
    except BaseException:
        dialog.report_progress(
            f"some volumes may have pinned {', '.join(chosen.fingerprints)} already, which makes full backups fail",
            "keep all recovery keys, and repeat this command",
        )
        raise
    dialog.report_progress(f"pinned {', '.join(chosen.fingerprints)} on {len(names)} volumes; waiting for a backup")
    with ResultBuilder(dialog) as builder:
        for fingerprint in removed:
            warning = f"{fingerprint} is no longer a recipient, but still opens the backups that were made for it"
            builder.add_remarks([Remark(warning)])
        builder.add(_finish_with_backup(cluster, coordinator.name, secret))
    return builder.result


def _finish_with_backup(cluster: Cluster, pod: str, secret: keys.WriterSecret) -> Result:
    digest = secret.public_keys.digest
    if problem := _deliver_secret(cluster, pod, WaitRequest(digest)):
        raise UnreachableError(f"no backup was taken: {problem}", "correct that, and repeat this command")
    result = _take_backup(cluster)
    # After a failure, the operator may believe that the old key still opens new backups.
    if result.status not in {ExitStatus.DONE, ExitStatus.WAITING}:  # the latter only lacks a pod
        return result
    if secret.is_changing:
        cluster.apply([objects.build_writer_secret(dataclasses.replace(secret, is_changing=False))])
        if _deliver_secret(cluster, pod, WaitRequest(digest, is_finished=True)):
            delay = "the change is finished, but the status says so only once the kubelet has updated the Secret"
            result = replace(result, remarks=[Remark(delay)])
    return replace(result, lines=[setup.describe_recipients(secret.keys, is_unchanged=False), *result.lines])


def _take_backup(cluster: Cluster) -> Result:
    printed: list[str] = []
    status = run_in_pod(cluster, service_names.COORDINATOR_SERVICE, ["backup", "now", "--json"], (), "", printed.append)
    result = Result(status=ExitStatus(status) if status in set(ExitStatus) else ExitStatus.FAILED)
    with suppress(msgspec.DecodeError):  # the pod has said why there is no backup
        stored = msgspec.json.decode("".join(printed), type=StoredBackupReport)
        report: dict[str, object] = asdict(stored) | {"further_regions": []}
        return replace(result, report=report, lines=[setup.describe_stored_backup(stored)])
    return result


def _deliver_secret(cluster: Cluster, pod: str, request: WaitRequest) -> str:
    """Wait until the writer has the new Secret; return what keeps it from that."""
    annotation = f"keystead/backup-keys={request.digest}{'-finished' if request.is_finished else ''}"
    with suppress(OperatorError):  # any change of a pod makes its kubelet update the Secret sooner
        cluster.run("annotate", "--overwrite", "pod", pod, annotation)
    with cluster.connect(pod, service_names.COORDINATOR_SERVICE) as pipe:
        return pipe.call(request, str, timeout_seconds=4 * _SECRET_TIMEOUT_SECONDS)


def _read_secret(cluster: Cluster) -> keys.WriterSecret:
    files = cluster.read_object("secret", keys.SECRET_NAME) or {}
    with suppress(FormatError):
        return decode_state_file(keys.SECRET_NAME, files.get(keys.SECRET_FILE, b""), keys.WriterSecret)
    return keys.WriterSecret()


def _read_all_pins(cluster: Cluster) -> dict[str, keys.Pin | None]:
    holders = [pod for pod in cluster.list_pods() if pod.role in _ROLES_WITH_PINS]
    # A volume that is left out would keep a removed recipient.
    if absent := [pod.name for pod in holders if pods.BACKUP_SERVICE not in pod.containers]:
        raise UnreachableError(
            f"no backup container runs in {', '.join(absent)}",
            "set backup.target, and wait until all pods run; see docs/how-to/kubernetes.md#back-up",
        )
    return {pod.name: _exchange_pin(cluster, pod.name) for pod in holders}


def _select_pinned_keys(secret: keys.WriterSecret, pins: Mapping[str, keys.Pin | None]) -> WriterKeys:
    # An authentication service can write its own pin, and must not choose who gets the modules' root secrets.
    modules = [pin for name, pin in pins.items() if service_names.is_security_module_name(pods.parse_pod_name(name))]
    return keys.select_pinned_keys(secret.keys, list(filter(None, modules)))


def _exchange_pin(cluster: Cluster, pod: str, pin: keys.Pin | None = None) -> keys.Pin | None:
    with cluster.connect(pod, pods.BACKUP_SERVICE) as pipe:
        return pipe.call(PinRequest(pin), tuple[keys.Pin | None])[0]


def read_current_backup(data: Path) -> StoredBackupReport | None:
    """Answer a ``CurrentBackupRequest`` in the coordinator's pod."""
    return None if _read_writers_report().problem else setup.find_current_backup(data)


def wait_for_writer(data: Path, request: WaitRequest) -> str:
    """Answer a ``WaitRequest`` in the coordinator's pod."""
    for _ in poll(_SECRET_TIMEOUT_SECONDS, interval_seconds=1):
        policy = read_policy(data)
        has_keys = policy is not None and policy.keys_digest.startswith(request.digest)
        if has_keys and not (request.is_finished and _is_writer_changing_keys()):
            return ""
    return _read_writers_report().problem or "the writer still has the old Secret"


def _is_writer_changing_keys() -> bool:
    return FailureCode.RECOVERY_KEYS_CHANGING in _read_writers_report().list_problem_codes()


def _read_writers_report() -> MonitoringReport:
    report = collect_pod_facts(service_names.COORDINATOR_SERVICE).reports.get(pods.BACKUP_SERVICE)
    return report or MonitoringReport("the writer does not run", ())
