"""``keystead shred finish`` says what to do about the keys that it cannot read."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from keystead import errors
from keystead.admin.domain import documents, shred_receipts
from keystead.admin.erasure import command, drop
from keystead.admin.erasure.receipt_stores import ReceiptBatch
from keystead.admin.erasure.survey import Erasure, Survey
from keystead.core.keys.receipt import RECEIPT_CODEC
from keystead.host.advice import select_region
from keystead.identifiers import KeyId
from keystead.output import progress
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.modules import FrontEnd
from tests.simulators.shredded_key import POLICY


def start_run():
    return drop.Run(Path(), "us-east-1", Mock(), Mock(), drop.Options(wait=False, retired_keys=False), Mock())


def test_unreadable_records_lead_to_the_losses_of_their_region(monkeypatch):
    monkeypatch.setattr(drop, "query_database", Mock(side_effect=[Survey(unidentified=1), []]))
    monkeypatch.setattr(command, "_write_receipts", lambda *_: [])
    monkeypatch.setattr(drop, "read_state", lambda: Mock(retired_key_ids=frozenset()))
    run = start_run()
    with select_region(Path("second")):
        command.finish_region(run, ReceiptBatch(set()))
    (step,) = run.outcome.waiting_for
    assert step.endswith("keystead repository losses --data second")


def write_receipts(domain, monkeypatch, sign):
    """Return the report and the remaining erasures for one key whose awaited domain keys seem to be dropped."""
    monkeypatch.setattr(documents, "read_domain", lambda _: domain.read_directory())
    monkeypatch.setattr(shred_receipts, "sign_receipt", sign)
    erasure = Erasure(KeyId("key"), (), frozenset(), frozenset(), is_complete=True, reversible_until="")
    monkeypatch.setattr(shred_receipts, "keep_receipt", Mock())
    run = start_run()
    return run.outcome, command._write_receipts(run, [erasure], ReceiptBatch(set()))  # noqa: SLF001


@pytest.mark.parametrize(
    ("refusal", "remaining_count", "waiting_for"),
    [
        (errors.DomainKeyNotDropped, 1, []),
        (errors.NeverHadMaterial, 0, []),
        (errors.NotShredded, 0, ["key: any words"]),
    ],
)
def test_the_type_of_a_refusal_decides_the_next_step(monkeypatch, refusal, remaining_count, waiting_for):
    report, remaining = write_receipts(BoundedDomain(), monkeypatch, Mock(side_effect=refusal("any words")))
    assert (len(remaining), report.waiting_for) == (remaining_count, waiting_for)


def test_writing_receipts_shows_its_progress(monkeypatch):
    monkeypatch.setattr(progress, "PROGRESS_INTERVAL_SECONDS", 0)
    monkeypatch.setattr(documents, "read_domain", Mock())
    run = start_run()
    command._write_receipts(run, [Mock(key="key")] * 2, ReceiptBatch(set()))  # noqa: SLF001
    run.dialog.report_progress.assert_called_with("handled the receipts of 2 of 2 keys")


def test_the_last_drop_may_be_that_of_a_middle_domain_key(monkeypatch):
    domain = BoundedDomain()
    front_end = FrontEnd(domain)
    key = front_end.create(Policy=POLICY, BypassPolicyLockoutSafetyCheck=True)
    domain.records.append(front_end.records[key])
    first, middle = domain.retire(), domain.retire()
    front_end = FrontEnd(domain)
    front_end.records[key] = domain.records[0]
    front_end.call_successfully("Keystead.ShredKey", {"KeyId": key}, domain.records[0])
    domain.records[0] = front_end.records[key]
    for domain_key in (first, domain.retire(), middle):
        domain.drop(domain_key)
    receipt = RECEIPT_CODEC.decode(domain.make_receipt())
    report, _ = write_receipts(domain, monkeypatch, lambda *_: (receipt.body, receipt.signatures))
    assert report.receipts[0].dropped_in_version == domain.state.version


@pytest.mark.parametrize(("stage", "expected"), [("resealed", {b"old"}), ("aborted", set())])
def test_the_keys_that_a_running_rotation_will_retire_are_to_be_dropped(monkeypatch, stage, expected):
    status = Mock(
        number=1,
        stage=stage,
        old=(b"dropped", b"old"),
        paused=False,
        trouble="",
        obstacles=(),
        list_obstacle_codes=list,
    )
    state = Mock(retired_key_ids=frozenset(), domain_keys=[Mock(id=b"old"), Mock(id=b"new")])
    monkeypatch.setattr(drop.rotation, "read_rotation_status", lambda: status)
    monkeypatch.setattr(drop, "read_state", lambda: state)
    assert drop.find_replaced_keys() == expected
