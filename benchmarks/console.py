"""The time until Chromium shows the console's chart of a day with a million events, spread over ``--keys`` keys."""

import random
import sqlite3
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import closing
from statistics import median
from typing import Final

import psutil
from playwright.sync_api import Page

from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import run_temporary_keystead
from keystead.core.audit.event_counts import CounterKey
from keystead.core.protocols.event_counts import TIME_SLOT_DURATION_MS
from keystead.persistence.events.event_counters import update_counters
from tests.acceptance.browser import run_chromium, run_console, wait_until_idle
from tests.acceptance.console_data import add_day_of_events, format_session_name, generate_requests
from tests.acceptance.service import Service

_EVENT_COUNT: Final = 1_000_000
_INDEXED_EVENT_COUNT: Final = 10_000
"""The view reads only counters and the newest events, and indexing all events would take minutes."""
_LOCK_TIMEOUT_SECONDS: Final = 60
_SELECT_ACCOUNT: Final = "SELECT accounts.id FROM accounts JOIN trails ON trails.id = trail WHERE module = ?"
_SHOW_CHART_SCRIPT: Final = """() => new Promise((done) => {
    const finishIfDrawn = () => {
        const total = document.querySelector(".chart ~ .card-foot [role=status], [role=alert]");
        if (total) requestAnimationFrame(() => setTimeout(() => done(total.textContent)));
    };
    new MutationObserver(finishIfDrawn).observe(document.body, { childList: true, subtree: true });
    location.hash = "#/events";
})"""


def measure(options: Options) -> list[Figure]:
    """Return the seconds from opening the Events view until the chart is painted, and the processor time."""
    rounds = defaultdict[str, list[float]](list)
    with run_temporary_keystead("--events") as service:
        prefix = f"arn:aws:kms:{service.environment['AWS_DEFAULT_REGION']}:000000000000:key/"
        key_arns = [f"{prefix}{uuid.uuid4()}" for _ in range(options.keys)]
        sizes = _fill_index(service, key_arns)
        with run_console(service.environment, service.data.parent) as console, run_chromium() as browser:
            for _ in range(options.rounds):
                page = browser.new_page()
                page.goto(console.get_sign_in_link())
                wait_until_idle(page)
                for name, seconds in _measure_chart(page, service.find_process("events")).items():
                    rounds[name].append(seconds)
                page.close()
    return [
        *[
            Figure(name=name, value=median(values), unit="s", goal="" if "CPU" in name else "under 2 s")
            for name, values in rounds.items()
        ],
        *sizes,
    ]


def _fill_index(service: Service, key_arns: Sequence[str]) -> list[Figure]:
    """Index some events and only count the others, and return the sizes of an event and of a counter."""
    modules = add_day_of_events(service, key_arns, _INDEXED_EVENT_COUNT)
    dice = random.Random(1)  # noqa: S311 - repeatable traffic
    with closing(sqlite3.connect(service.data / "events" / "index.sqlite", timeout=_LOCK_TIMEOUT_SECONDS)) as database:
        for module in modules:
            requests = generate_requests(dice, key_arns, (_EVENT_COUNT - _INDEXED_EVENT_COUNT) // len(modules))
            changes = Counter(
                CounterKey(
                    moment // TIME_SLOT_DURATION_MS, arn, role, operation, has_error, format_session_name(role, session)
                )
                for moment, key_arn, role, session, operation, has_error in requests
                for arn in ("", key_arn)
            )
            (account,) = database.execute(_SELECT_ACCOUNT, (module,)).fetchone()
            with database:
                update_counters(database, account, changes)
        database.execute("PRAGMA wal_checkpoint")
        sizes = dict(database.execute("SELECT name, pgsize FROM dbstat WHERE aggregate = TRUE"))
        (counters,) = database.execute("SELECT count(*) FROM counters").fetchone()
    event_bytes = (
        sum(sizes[name] for name in ("uses", "uses_by_number", "terms_data", "terms_idx")) / _INDEXED_EVENT_COUNT
    )
    return [
        Figure(name="index size of an event", value=event_bytes, unit="bytes"),
        Figure(name="size of a counter", value=sizes["counters"] / counters, unit="bytes"),
    ]


def _measure_chart(page: Page, event_reader: psutil.Process) -> dict[str, float]:
    """Open the Events view; raises RuntimeError unless it shows all events."""
    processor = ProcessorTime({str(child.pid): child for child in psutil.Process().children(recursive=True)})
    begun = time.perf_counter()
    total = page.evaluate(_SHOW_CHART_SCRIPT)
    seconds, microseconds = time.perf_counter() - begun, processor.read_microseconds()
    if not total.startswith(f"{_EVENT_COUNT:,} events"):
        raise RuntimeError(f"the console shows: {total}")
    return {
        "chart of a day with a million events": seconds,
        "CPU of the services, the console and Chromium": sum(microseconds.values()) / 1e6,
        "CPU of the event reader alone": microseconds[str(event_reader.pid)] / 1e6,
    }
