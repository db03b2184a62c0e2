"""``keystead shred finish`` says what to do about the keys that it cannot read."""

from pathlib import Path
from unittest.mock import Mock

from keystead.admin.erasure import command, drop
from keystead.admin.erasure.survey import Survey
from keystead.host.advice import select_region


def test_unreadable_records_lead_to_the_losses_of_their_region(monkeypatch):
    monkeypatch.setattr(drop, "query_database", lambda _: Survey(unidentified=1))
    monkeypatch.setattr(command, "_write_receipts", lambda *_: [])
    monkeypatch.setattr(drop, "read_state", lambda: Mock(retired_key_ids=frozenset()))
    with select_region(Path("second")):
        (step,) = command._advance_erasures(Mock(), Mock(is_full=False)).waiting_for  # noqa: SLF001
    assert step.endswith("keystead repository losses --data second")
