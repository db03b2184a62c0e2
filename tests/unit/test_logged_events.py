"""The page on logs explains events that exist, and the status notices every failure of background work."""

import re

from keystead.core.failing_work import MAX_RETRY_SECONDS_BY_EVENT
from tools.render_log_events import COMPUTED_EVENTS, FILES, ROOT, find_fields_by_event


def read_explained_events(heading: str) -> set[str]:
    page = (ROOT / "docs" / "reference" / "logs.md").read_text()
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return set(re.findall("`([^`]+)`", " ".join(re.findall(r"^\| (`[^|]+)", section, re.MULTILINE))))


def test_the_page_explains_each_event_for_which_the_status_cites_it() -> None:
    assert read_explained_events("Failing background work") == MAX_RETRY_SECONDS_BY_EVENT.keys()


def test_the_page_explains_only_events_that_are_logged() -> None:
    explained = read_explained_events("Other events to act on")
    assert explained
    assert explained <= find_fields_by_event().keys()


def test_events_with_a_computed_name_are_in_their_file() -> None:
    for (file, _), events in COMPUTED_EVENTS.items():
        for event in events:
            assert event in find_fields_by_event()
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
    events = find_fields_by_event().keys()
    assert MAX_RETRY_SECONDS_BY_EVENT.keys() <= events
    failures = {event for event in events if {"not", "failed"} & {*re.split("[_ ]", event)}}
    others = FAILURES_OF_REQUESTS | FAILURES_LOGGED_ONCE | FAILURES_WITH_OWN_FINDING
    assert failures - MAX_RETRY_SECONDS_BY_EVENT.keys() == others, "add the event to core/failing_work.py"
