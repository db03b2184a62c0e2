"""Runs the rules of ``keystead status --check`` beside the services of an older version, for ``upgrade status``."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.common.finding import Severity
from keystead.admin.common.identity_store import open_identity_store
from keystead.admin.iam.principals import open_store_directory
from keystead.admin.provision.upgrade.forecast import UpgradeFinding
from keystead.admin.status import judging
from keystead.admin.status.facts import HostFacts, collect_facts
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import KeysteadError, OperatorError
from keystead.host.service_names import AUTHENTICATION_SERVICE

_ENDED_BY_THE_UPGRADE: Final = frozenset({"identity-store-single-key", "backup-lacks-settings"})
_ABOUT_SILENT_SERVICES: Final = frozenset({"database-not-checked", "no-report", "identity-service-failing"})
"""Services that are stopped for the upgrade, or too old for this version's questions, cause these and problems."""


def forecast_check(data: Path, *, can_roll: bool) -> Iterator[UpgradeFinding]:
    """Yield the findings that will fail the check once this version runs, under the check's own codes."""
    try:
        facts = _add_samples_of_this_version(asyncio.run(collect_facts(data)))
    except KeysteadError, OSError:  # no services have run here, so the check has nothing to judge yet
        return
    is_answering = can_roll and facts.services.is_serving
    for finding in judging.build_checked_report(facts).findings:
        is_silence = finding.severity is Severity.PROBLEM or finding.code in _ABOUT_SILENT_SERVICES
        is_lasting = finding.code not in _ENDED_BY_THE_UPGRADE and (is_answering or not is_silence)
        if is_lasting and finding.severity is not Severity.NOTE and finding.cause is None:
            yield UpgradeFinding(finding.code, f"the check will fail: {finding.what}", finding.next_step)


def _add_samples_of_this_version(facts: HostFacts) -> HostFacts:
    """Add what this version's authentication service will report about the users. An older one may lack the rule."""
    with suppress(OperatorError, OSError), open_store_directory(facts.data) as disk:
        report = facts.services.get_report(AUTHENTICATION_SERVICE) or MonitoringReport("", ())
        samples = (*report.samples, *open_identity_store(disk).collect_job_samples())
        reports = facts.services.processes.get(AUTHENTICATION_SERVICE, {})
        reports = {**reports, AUTHENTICATION_SERVICE: replace(report, samples=samples)}
        processes = {**facts.services.processes, AUTHENTICATION_SERVICE: reports}
        return replace(facts, services=replace(facts.services, processes=processes))
    return facts
