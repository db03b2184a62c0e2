"""``keystead --namespace NAME backup drill``: restores on the operator's computer, and compares with the cluster."""

import time
from collections import defaultdict
from collections.abc import MutableMapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common.proof import KeyOpener
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.common.volume_target import open_target_of_pods
from keystead.admin.backup.restore import drill
from keystead.admin.backup.restore.old_copies import DeletionOptions, delete_old_copies
from keystead.admin.backup.restore.options import RestoreOptions
from keystead.admin.backup.restore.region import HostKnowledge
from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pipe import Message, Pipe
from keystead.admin.cluster.pod_directory import call_at, open_pod_directory
from keystead.backup.full import recovery_keys
from keystead.backup.full.create import require_installation
from keystead.backup.state.continuous_files import read_policy
from keystead.backup.state.plan import read_bucket_certificates
from keystead.backup.state.state_files import S3Settings
from keystead.core.backup.drills import Drill
from keystead.core.backup.inventory import Inventory
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.config import pods
from keystead.output.result import Dialog, Result
from keystead.persistence.spilling_map import spill_into
from keystead.primitives import age


class DrillRequest(Message, frozen=True):
    """Asks what a target must have; empty for the installation's own."""

    target: str


class _Expectation(Message, frozen=True):
    domain: str
    knowledge: HostKnowledge
    target: str
    s3: S3Settings | None
    certificates: str | None


class _Part(Message, frozen=True):
    """One of the further parts of the inventory at this index. They come ahead of the expectation."""

    index: int
    inventory: Inventory


class _Warning(Message, frozen=True):
    text: str
    details: Sequence[str]


class _RelayingDialog:
    """A dialog in a pod, whose standard error the operator sees only after a failure."""

    def __init__(self, pipe: Pipe) -> None:
        self._pipe = pipe

    def report_progress(self, text: str, *details: str) -> None:
        self._pipe.send(_Warning(text, details))

    def confirm(self, question: str) -> bool:  # noqa: ARG002 - as in Dialog
        return False


class DrillRecord(Message, frozen=True):
    """Says that a drill has succeeded with this recovery key."""

    fingerprint: str
    drill: Drill | None = None


def run_drill(
    cluster: Cluster,
    source: ReplayOptions | None,
    recovery_key: Path,
    backups: Sequence[str],
    open_keys: KeyOpener | None,
    dialog: Dialog,
    deletion: DeletionOptions | None = None,
    *,
    identity: age.Identity | None = None,
) -> Result:
    """Restore into a scratch directory and use the keys; raises OperatorError if it finds nothing to restore.

    ``identity`` is the content of ``recovery_key``, if the command has read that already.
    """
    identity = identity or recovery_keys.read_recovery_key(recovery_key)
    coordinator = cluster.find_pod(service_names.COORDINATOR_SERVICE)
    pod = coordinator.name
    has_writer = pods.BACKUP_SERVICE in coordinator.containers
    with cluster.connect(pod, pods.BACKUP_SERVICE if has_writer else service_names.COORDINATOR_SERVICE) as pipe:
        expected = _ask_for_expectation(pipe, "" if source is None else source.target, dialog)
    known = {expected.domain: expected.knowledge}
    open_own_target = partial(open_target_of_pods, cluster, expected.target, expected.s3, expected.certificates)
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)

    def record_failure(_domain: str, reason: str) -> None:
        if expected.knowledge.uploaded:
            with suppress(OperatorError), open_pod_directory(cluster, coordinator) as directory:
                call_at(directory, drill.record_failed_drill, fingerprint, list(backups), reason)

    with (
        ResultBuilder(dialog) as builder,
        nullcontext(source) if source else open_own_target() as opened,
    ):
        options = RestoreOptions(source=opened, recovery_key=recovery_key, backups=backups, open_keys=open_keys)
        drilled = drill.drill_target(options, identity, known, expected.domain, builder, record_failure)
        if drilled and (expected.knowledge.uploaded or not expected.target):
            record = DrillRecord(fingerprint, drilled[expected.domain].drill)
            with cluster.connect(pod, service_names.COORDINATOR_SERVICE) as pipe:
                pipe.call(record, bool)
        if deletion is not None:
            with open_pod_directory(cluster, coordinator) as directory:
                current = [(directory, region.result) for region in drilled.values()]
                delete_old_copies(current, options, identity, deletion, builder)
    return replace(builder.result, changed=True)


def _ask_for_expectation(pipe: Pipe, target: str, dialog: Dialog) -> _Expectation:
    pipe.send(DrillRequest(target))
    parts = defaultdict[int, MutableMapping[int, Inventory]](partial(spill_into(None), int, Inventory))
    numbers = count()
    while not isinstance(message := pipe.receive_any(_Warning | _Part | _Expectation), _Expectation):
        if isinstance(message, _Part):
            parts[message.index][next(numbers)] = message.inventory
        else:
            dialog.report_progress(message.text, *message.details)
    inventories = list(message.knowledge.inventories)
    for index, further in parts.items():
        inventories[index] = replace(inventories[index], further_parts=further.values())
    return replace(message, knowledge=replace(message.knowledge, inventories=inventories))


def send_expectation(pipe: Pipe, data: Path, command_data: Path, request: DrillRequest) -> None:
    """Answer a ``DrillRequest`` in the writer's container. Only ``command_data`` has the coordinator's sockets."""
    domain, target = require_installation(data).domain, request.target
    if target and read_policy(data) is None:  # backups are off, but a drill can still test a file
        # This is the coordinator's container, which has no room to copy the database for a comparison.
        pipe.send(_Expectation(domain, HostKnowledge(is_expected=False), "", None, None))
        return
    own = drill.require_own_target(data)
    is_own = target.rstrip("/") in {"", own.target.rstrip("/")}
    source = own if is_own else ReplayOptions(target, None)
    knowledge = drill.read_host(data, source, _RelayingDialog(pipe), is_expected=is_own)
    for index, inventory in enumerate(knowledge.inventories):
        for part in inventory.further_parts:
            pipe.send(_Part(index, part))
    first_parts = [replace(inventory, further_parts=()) for inventory in knowledge.inventories]
    knowledge = replace(knowledge, inventories=first_parts)
    drill.request_upload(data)
    drill.wait_for_upload(command_data, time.monotonic())
    pipe.send(_Expectation(domain, knowledge, own.target, own.s3, read_bucket_certificates(own.s3)))
