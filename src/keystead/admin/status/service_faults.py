"""Asks three things of each service, without I/O: is it there, can it do its work, and does it stay up?"""

import errno
import os
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.admin.status.facts import HostFacts, read_values
from keystead.admin.status.next_steps import OVERLOAD_ADVICE, suggest_log_or_start
from keystead.admin.status.service_states import ServiceState
from keystead.core.common_metrics import OBJECT_STORE_TARGET
from keystead.core.metrics import KEY_STORE_FAILED_METRIC
from keystead.host import service_names
from keystead.host.advice import format_kubectl_command, get_layout
from keystead.host.config.service_table import SERVICES
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from keystead.host.layout import LayoutName
from keystead.host.run_record import CRASH_WINDOW_MINUTES

MIN_REPEATED_CRASHES: Final = 3
"""As in the alert KeysteadProcessCrashing."""


def find_service_faults(facts: HostFacts) -> Iterator[Finding]:
    """Yield the findings of all services, each of which is a cause rather than a symptom."""
    states = facts.services.states
    yield from _find_unwritable_directories(facts)
    yield from _find_failed_key_stores(facts)
    # Without any report, Keystead is stopped or overloaded as a whole, or this user may not connect.
    if any(map(facts.services.list_reports, facts.services.processes)):
        for state in states:
            yield from _find_absence(state, has_units=facts.has_units)
    for state in states:
        yield from _find_failing_object_store(state, facts)
        yield from _find_crashes(state)
    uncounted = [state for state in states if state.crashes is None and not state.is_missing]
    if uncounted:
        what = f"it is not known whether these services keep crashing: {', '.join(map(_format_name, uncounted))}"
        step = "they count their crashes once they run this version, and can write to the directory of their sockets"
        yield Finding("crashes-not-counted", Severity.NOTE, what, step)


def _format_name(state: ServiceState) -> str:
    return f"{state.service} in {state.pod}" if state.pod else state.service


def _find_absence(state: ServiceState, *, has_units: bool) -> Iterator[Finding]:
    """Leave out modules and optional units, whose own findings know what a start or a restart needs."""
    service, layout = state.service, get_layout()
    row = SERVICES[service.partition("-")[0]] if state.is_missing or state.hanging else None
    if row is None or row.name == service_names.SECURITY_MODULE or (has_units and row.enabled_by):
        return
    for process, process_id in state.hanging.items():
        step = f"{OVERLOAD_ADVICE}{layout.advise_log(service)}; "
        step += f"if it hangs, {layout.advise_restart(service, process_id)}"
        what = f"the {process} service runs, but does not answer"
        yield Finding("service-hanging", Severity.PROBLEM, what, step, subject=service)
    # The front end's health check and the domain's status show the absence of the other services.
    if state.is_missing and (row.enabled_by or row.name == service_names.HSM_SERVICE_PREFIX):
        what = f"the {service} service should run, but does not"
        yield Finding("service-missing", Severity.PROBLEM, what, suggest_log_or_start(service), subject=service)


def _find_unwritable_directories(facts: HostFacts) -> Iterator[Finding]:
    """Yield one problem for each reason, because the services of a host usually share a disk."""
    places_by_reason: dict[str, list[str]] = defaultdict(list)
    for state in facts.services.states:
        for target, reason in state.failed_tests.items():
            if target != OBJECT_STORE_TARGET:
                places_by_reason[reason].append(f"{facts.data / target} ({_format_name(state)})")
    if any(volume.is_full for volume in facts.services.volumes):  # which has a finding of its own
        places_by_reason.pop(os.strerror(errno.ENOSPC), None)
    for reason, places in places_by_reason.items():
        what = f"services cannot write to their disk ({reason}): {', '.join(places)}"
        step = "check that the disk works and is mounted for writing, and that each service's user may write there; "
        step += (
            "keep the files, which may have the only copy of keys (docs/how-to/troubleshooting.md#a-disk-is-read-only)"
        )
        yield Finding("disk-unwritable", Severity.PROBLEM, what, step)


def _find_failed_key_stores(facts: HostFacts) -> Iterator[Finding]:
    report = facts.services.get_report(service_names.KEY_STORE_SERVICE)
    for store in read_values(report, KEY_STORE_FAILED_METRIC.name):
        what = f"the custom key store {store} has failed to connect, so its keys cannot be used"
        step = "read the reason with DescribeCustomKeyStores, and reconnect it (docs/how-to/custom-key-stores.md)"
        yield Finding("key-store-failed", Severity.PROBLEM, what, step)


def _find_failing_object_store(state: ServiceState, facts: HostFacts) -> Iterator[Finding]:
    if reason := state.failed_tests.get(OBJECT_STORE_TARGET):
        step = "check that it runs, and that the storage service has its address and a valid access key"
        if any(other.service == OBJECT_STORE_DIRECTORY.name for other in facts.services.states):
            step = f"{get_layout().advise_log(OBJECT_STORE_DIRECTORY.name)}; "
            step += "if it hangs, end its process, which is named weed, with kill -KILL, and it restarts by itself"
        what = f"the storage service cannot read from the object store: {reason}"
        yield Finding("object-store-failing", Severity.PROBLEM, what, step)


def _find_crashes(state: ServiceState) -> Iterator[Finding]:
    if (state.crashes or 0) < MIN_REPEATED_CRASHES:
        return
    log = get_layout().advise_log(state.service)
    if get_layout().name is LayoutName.KUBERNETES:
        container = state.service.partition("-")[0]
        log = f"read its log: {format_kubectl_command('logs', state.pod, '--container', container, '--previous')}"
    what = f"{_format_name(state)} has crashed {state.crashes} times within {CRASH_WINDOW_MINUTES} minutes"
    step = f"{log}; if that shows no error, check whether it runs out of memory"
    yield Finding("service-crashing", Severity.WARNING, what, step, separator="; next: ", subject=state.service)
