"""``keystead status``: collects the facts of a host, and judges them."""

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path

from keystead.admin.backup.restore.start_advice import format_start_command, has_waiting_restore
from keystead.admin.cluster.kubectl import get_selected_cluster
from keystead.admin.status import judging, text
from keystead.admin.status.facts import ServiceFacts, collect_facts, find_step_for_forgotten_users
from keystead.admin.status.report import StatusReport
from keystead.core.identities.newer_users import FORGOTTEN_USERS_PROBLEM
from keystead.errors import ForbiddenError, NotFoundError
from keystead.host import data_directory
from keystead.host.config import production
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock
from keystead.output.result import Result
from keystead.primitives import presence


def check_status(data: Path, *, check: bool = False) -> Result:
    """Return the status of a data directory; raises OperatorError if Keystead has never been started there."""
    if (cluster := get_selected_cluster()) is None:
        report = _examine_host(data, check=check)
    else:
        from keystead.admin.status.cluster_status import fetch_status  # noqa: PLC0415 - slow to import

        report = fetch_status(cluster, check=check)
    return build_result(report, data, HostClock().now())


def build_result(report: StatusReport, data: Path, now: int) -> Result:
    """Return the text and the exit status that follow from a report."""
    failures = report.failed_checks
    lines = text.describe_status(report, data, now) if failures is None else text.describe_check(report, failures)
    status = ExitStatus.FAILED if failures else ExitStatus.DONE
    return Result(report=report, lines=list(lines), status=status if report.healthy else ExitStatus.UNREACHABLE)


def _examine_host(data: Path, *, check: bool) -> StatusReport:
    state = production.STATE_DIRECTORY if data == DEFAULT_DATA_DIRECTORY else data
    if has_waiting_restore(state) and not presence.exists(data / data_directory.INSTALLATION_FILE):
        incoming = state / production.INSTALL_STAGING_DIRECTORY
        raise NotFoundError(f"the data in {incoming} is not installed yet", f"run {format_start_command(incoming)}")
    try:
        facts = asyncio.run(collect_facts(data))
    except NotFoundError:  # a refused start writes no endpoint, so this error would advise the start again
        if step := find_step_for_forgotten_users(data, ServiceFacts()):
            raise ForbiddenError(FORGOTTEN_USERS_PROBLEM, step) from None
        raise
    if check:
        return judging.build_checked_report(facts, _find_failing_regions(_list_further_directories(data)))
    main = facts.main_data or data
    others = [path for path in (main, *_list_further_directories(main)) if not path.samefile(data)]
    return judging.build_report(facts, _find_failing_regions(others))


def _list_further_directories(data: Path) -> list[Path]:
    regions = data_directory.DataDirectory(data).list_additional_regions()
    return [data / data_directory.REGIONS_DIRECTORY / region for region in regions]


def _find_failing_regions(directories: Iterable[Path]) -> Iterator[tuple[str, Path]]:
    """Examine each region only on demand: without ``--check``, the first failure is enough."""
    for data in directories:
        facts = asyncio.run(collect_facts(data))
        if judging.list_failed_checks(facts):
            yield facts.endpoint.region, data
