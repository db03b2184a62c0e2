"""The reference page on logs lists each event with its fields."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from keystead.core.failing_work import MAX_RETRY_SECONDS_BY_EVENT

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src" / "keystead"
FILES = [
    path for folder in ("backup", "bootstrap", "services", "transport") for path in (SOURCE / folder).rglob("*.py")
]
LOGGING_FUNCTIONS = {"log", "log_throttled", "info", "warning", "error", "_report", "_report_failure", "report"}
REASON_LOGGER_FACTORIES = {"_create_logger_for_reload_errors", "create_throttled_logger"}
"""Functions that return one which logs this event with a reason."""
LEVELS = {"info", "warning", "error"}
COMPUTED_EVENTS = {
    "key_maintenance.py": ({"keys_ended", "keys_rotated"}, {"key ended", "material removed"}),
    "escrow.py": ({"root secret kept", "root secret not kept"},),
    "archiver.py": ({"trail_not_archived", "events_not_delivered", "part_not_removed"},),
}
"""Events whose name the program chooses while it runs, by file."""


def find_logging_calls() -> Iterator[tuple[str, str, set[str], bool]]:
    """Yield file, event and fields of each call that logs, and whether these are all fields."""
    for path in FILES:
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ClassDef):
                yield from find_notification_events(path, node)
            elif isinstance(node, ast.Call):
                yield from parse_logging_call(path, node)


@cache
def list_logging_calls() -> list[tuple[str, str, set[str], bool]]:
    return list(find_logging_calls())


def parse_logging_call(path: Path, node: ast.Call) -> Iterator[tuple[str, str, set[str], bool]]:
    """Yield what a call logs, if it does. The event is empty if it is computed."""
    function, arguments = node.func, node.args
    if getattr(function, "id", "") == "partial":
        function, *arguments = arguments
    name = getattr(function, "attr", getattr(function, "id", ""))
    words = [one.value for one in arguments if isinstance(one, ast.Constant) and isinstance(one.value, str)]
    events = [word for word in words if word not in LEVELS and re.fullmatch("[a-z][a-z_ ]*", word)]
    fields = {word.arg for word in node.keywords if word.arg}
    is_wrapper = path.parent.name in {"bootstrap", "runtime"}  # the functions in REASON_LOGGER_FACTORIES
    if name in REASON_LOGGER_FACTORIES and events:
        yield path.name, events[0], {"reason"}, True
    elif name in LOGGING_FUNCTIONS and events:
        yield path.name, events[0], fields - {"level"}, all(word.arg for word in node.keywords)
    elif (
        name in LOGGING_FUNCTIONS
        and fields
        and not is_wrapper
        and getattr(arguments[-1], "id", "") in {"event", "what"}
    ):
        yield path.name, "", fields, True


def find_notification_events(path: Path, node: ast.ClassDef) -> Iterator[tuple[str, str, set[str], bool]]:
    """Yield the events that are a class of their own."""
    fields = {
        ast.unparse(one.target): ast.unparse(one.annotation) for one in node.body if isinstance(one, ast.AnnAssign)
    }
    for event in re.findall(r"'(\w+)'", fields.pop("event", "")):
        yield path.name, event, set(fields), True


def read_documented_events() -> dict[str, set[str]]:
    """Return the fields of each event on the page."""
    found = {}
    page = (ROOT / "docs" / "reference" / "logs.md").read_text().partition("## Several services")[2]
    for events, fields in re.findall(r"^\| (`[^|]+) \|([^|]*)\|", page, re.MULTILINE):
        for event in re.findall("`([^`]+)`", events):
            assert event not in found, event
            found[event] = set(re.findall("`([^`]+)`", fields))
    return found


def test_the_page_has_each_event_with_its_fields() -> None:
    """Neither more nor less, unless fields depend on the host."""
    logged: dict[str, list[set[str]]] = defaultdict(list)
    open_ended = set()
    for _, event, fields, is_complete in list_logging_calls():
        logged[event].append(fields)
        if not is_complete:
            open_ended.add(event)
    del logged[""]
    page = read_documented_events()
    assert page.keys() - logged.keys() == {
        event for parts in COMPUTED_EVENTS.values() for part in parts for event in part
    }
    assert logged.keys() - page.keys() == set(), "describe these events in docs/reference/logs.md"
    for event, variants in logged.items():
        if event not in open_ended:
            assert page[event] == set().union(*variants), f"correct {event} in docs/reference/logs.md"


def test_events_with_a_computed_name_are_known() -> None:
    """Where the test above cannot see the name, the list says which ones there are, and with which fields."""
    computed = [(file, fields) for file, event, fields, _ in list_logging_calls() if not event]
    assert sorted(file for file, _ in computed) == sorted(
        file for file, parts in COMPUTED_EVENTS.items() for _ in parts
    )
    page = read_documented_events()
    for file, parts in COMPUTED_EVENTS.items():
        for events in parts:
            for event in events:
                assert page[event] in [fields for found, fields in computed if found == file], event
                assert any(f'"{event}"' in path.read_text() for path in FILES if path.name == file), event


FAILURES_OF_REQUESTS = {
    *("request_failed", "kmip_operation_failed", "key_store_request_failed", "item failed", "device_failed"),
    *("events_not_shown", "service_not_offered"),
}
FAILURES_LOGGED_ONCE = {"disk failed", "trail_not_continued", "root secret not kept"}
FAILURES_WITH_OWN_FINDING = {
    *("continuous_backup_failed", "full_backup_failed", "journal_not_copied", "keys_not_compared", "keys_not_fetched"),
    *("issuer_keys_not_fetched", "trail_not_followed", "members_not_changed", "former_data_not_set_aside"),
}


def test_every_failure_of_background_work_reaches_the_status() -> None:
    events = read_documented_events().keys()
    assert MAX_RETRY_SECONDS_BY_EVENT.keys() <= events
    failures = {event for event in events if {"not", "failed"} & {*re.split("[_ ]", event)}}
    others = FAILURES_OF_REQUESTS | FAILURES_LOGGED_ONCE | FAILURES_WITH_OWN_FINDING
    assert failures - MAX_RETRY_SECONDS_BY_EVENT.keys() == others, "add the event to core/failing_work.py"
