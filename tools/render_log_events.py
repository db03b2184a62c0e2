"""Renders the list of log events from the calls that log them, for ``tools/render_reference.py``."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from tools.markdown import GENERATED_NOTICE, render_table

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs" / "reference" / "log-events.md"
SOURCE = ROOT / "src" / "keystead"
FILES = [
    path for folder in ("backup", "bootstrap", "services", "transport") for path in (SOURCE / folder).rglob("*.py")
]
LOGGING_FUNCTIONS = {"log", "log_throttled", "info", "warning", "error", "_report", "_report_failure", "report"}
REASON_LOGGER_FACTORIES = {"_create_logger_for_reload_errors", "create_throttled_logger"}
"""Functions that return one which logs this event with a reason."""
LEVELS = {"info", "warning", "error"}
COMPUTED_EVENTS = {
    ("key_maintenance.py", "count"): ("keys_ended", "keys_rotated"),
    ("key_maintenance.py", "account due key"): ("key ended", "material removed"),
    ("escrow.py", "keeper"): ("root secret kept", "root secret not kept"),
    ("archiver.py", "destination reason source"): ("trail_not_archived", "events_not_delivered", "part_not_removed"),
}
"""Events whose name the program chooses while it runs, by the file and the fields of the call."""


def find_logging_calls() -> Iterator[tuple[str, str, set[str], bool]]:
    """Yield file, event and fields of each call that logs, and whether these are all fields."""
    for path in FILES:
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ClassDef):
                yield from find_notification_events(path, node)
            elif isinstance(node, ast.Call):
                yield from parse_logging_call(path, node)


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


@cache
def find_fields_by_event() -> dict[str, set[str]]:
    """Return the fields of each event. ``…`` stands for those that its call does not name."""
    fields_by_event: dict[str, set[str]] = defaultdict(set)
    for file, name, fields, is_complete in find_logging_calls():
        for event in [name] if name else COMPUTED_EVENTS[file, " ".join(sorted(fields))]:
            fields_by_event[event] |= fields if is_complete else {*fields, "…"}
    return dict(fields_by_event)


def render_page() -> str:
    """Return the page."""
    rows = [
        (f"`{event}`", ", ".join(f"`{field}`" for field in sorted(fields)))
        for event, fields in sorted(find_fields_by_event().items())
    ]
    introduction = "# Log events\n\n[Logs](logs.md) explains the common fields, and the events to act on.\n\n"
    return introduction + render_table(("Event", "Further fields"), rows) + GENERATED_NOTICE
