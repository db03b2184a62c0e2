"""``keystead status``: collects the facts of a host, judges them, and prints the result."""

import asyncio
from pathlib import Path

from keystead.admin.backup.restore.start_advice import format_start_command, has_waiting_restore
from keystead.admin.cluster.kubectl import get_selected_cluster
from keystead.admin.status import judging, printing
from keystead.admin.status.cluster_status import fetch_status
from keystead.admin.status.facts import HostFacts, collect_facts
from keystead.admin.status.report import StatusReport
from keystead.errors import NotFoundError
from keystead.host import data_directory, terminal
from keystead.host.config import production
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY


def show_status(data: Path, *, check: bool = False, as_json: bool) -> int:
    """Print the status of a data directory; raises OperatorError if Keystead has never been started there.

    Returns UNREACHABLE if keys cannot be used, FAILED if ``check`` finds any other problem, and else DONE.
    """
    cluster = get_selected_cluster()
    report = _examine_host(data, check=check) if cluster is None else fetch_status(cluster, check=check)
    if as_json:
        terminal.print_json(report)
    elif report.failed_checks is not None:
        printing.print_check(report.failed_checks)
    else:
        printing.print_status(report, data)
    if not report.healthy:
        return terminal.ExitStatus.UNREACHABLE
    return terminal.ExitStatus.FAILED if report.failed_checks else terminal.ExitStatus.DONE


def _examine_host(data: Path, *, check: bool) -> StatusReport:
    state = production.STATE_DIRECTORY if data == DEFAULT_DATA_DIRECTORY else data
    if has_waiting_restore(state) and not (data / data_directory.INSTALLATION_FILE).exists():
        incoming = state / production.INSTALL_STAGING_DIRECTORY
        raise NotFoundError(f"the data in {incoming} is not installed yet", f"run {format_start_command(incoming)}")
    facts = asyncio.run(collect_facts(data))
    return judging.build_checked_report(facts, _list_failing_regions(facts)) if check else judging.build_report(facts)


def _list_failing_regions(facts: HostFacts) -> list[Path]:
    directories = [facts.data / data_directory.REGIONS_DIRECTORY / region for region in facts.further_regions]
    return [data for data in directories if judging.list_failed_checks(asyncio.run(collect_facts(data)))]
