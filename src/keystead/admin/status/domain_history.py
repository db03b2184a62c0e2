"""Reports a domain history that grows towards its limits (``docs/how-to/bound-the-history.md``)."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.admin.domain.rotation_schedule import MANY_RETIRED_KEYS
from keystead.core.domain.history_size import MAX_DROPPED_KEYS, MAX_HISTORY_BYTES, HistorySize, measure_history
from keystead.core.domain.state import DomainState
from keystead.host.advice import format_command
from keystead.persistence.domain.domain_directory import parse_file_version

_GUIDE: Final = "docs/how-to/bound-the-history.md#limits"
_BYTES_PER_MIB: Final = 1024 * 1024


def measure_directory(directory: Path, state: DomainState) -> HistorySize:
    """Return the size of the history in a domain directory."""
    documents = []
    for path in directory.iterdir():
        if (version := parse_file_version(path.name)) is not None:
            with suppress(FileNotFoundError):  # pruned just now
                documents.append((version, path.stat().st_size))
    return measure_history(state, documents)


def find_risks(state: DomainState, size: HistorySize, data: Path) -> Iterator[Finding]:
    """Yield a note while there is time, and a warning once the operators must act."""
    is_bounded = state.parameters.has_bounded_history
    drop = format_command("shred", "finish", "--retired-keys", data=data)
    switch = _advise_switch(data, "--bounded-history", "--salted-branch-ids")
    pause = ", so automatic rotation is paused" if size.pauses_automatic_rotation else ""
    limit = MAX_HISTORY_BYTES // _BYTES_PER_MIB
    usage = f"the domain's history takes {size.total_bytes // _BYTES_PER_MIB} MiB of the supported {limit} MiB"
    if size.needs_pruning and is_bounded:
        what = f"{usage}, and grows until the old domain keys are dropped{pause}"
        yield Finding("history-not-pruned", Severity.WARNING, what, drop)
    elif size.needs_pruning:
        yield Finding("history-too-large", Severity.WARNING, f"{usage}, and keeps all old versions{pause}", switch)
    elif not is_bounded:
        what = "the domain's history keeps all old versions, so each rotation enlarges it permanently"
        yield Finding("history-not-bounded", Severity.WARNING, what, switch)
    elif len(state.retired_key_ids) >= MANY_RETIRED_KEYS:
        what = f"{len(state.retired_key_ids)} retired domain keys have not been dropped"
        yield Finding("many-retired-keys", Severity.NOTE, what, drop)
    if is_bounded and not state.parameters.has_salted_branch_ids:
        what = "a restored copy of the domain could repeat a drop, and then match that drop's receipts"
        yield Finding("branch-ids-not-salted", Severity.WARNING, what, _advise_switch(data, "--salted-branch-ids"))
    if size.has_large_permanent_part:
        what = f"{usage}, and much of it can never be pruned"
        yield Finding("history-permanently-large", Severity.NOTE, what, f"allow for more memory; see {_GUIDE}")
    if size.has_few_drops_left:
        what = f"{size.dropped_keys} of at most {MAX_DROPPED_KEYS} domain keys have been dropped{pause}"
        yield Finding("few-drops-left", Severity.WARNING, what, f"finish many erasures with each drop; see {_GUIDE}")


def _advise_switch(data: Path, *options: str) -> str:
    command = format_command("domain", "request", "change-parameters", *options, data=data)
    readers = "partner regions and the computers on which you use a recovery member"
    return f"once {readers} are upgraded, have a quorum approve: {command}"
