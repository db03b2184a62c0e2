"""One account's expensive policies and requests must not block a module for others."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.keys.attachments import KeyGrant, encode_grants
from keystead.core.keys.metadata import decode_metadata, encode_metadata
from keystead.core.keys.record import GRANTS_ATTACHMENT, KeyRecord, compute_attachment_digest
from keystead.core.policy.budget import (
    CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS,
    EVALUATION_STEPS_PER_MS,
    MAX_EVALUATION_STEPS,
    PolicyEvaluationBudget,
)
from keystead.core.policy.document import MAX_POLICY_BYTES
from keystead.core.protocols.module_session.work import MAX_ITEMS_PER_FRAME
from keystead.identifiers import KeyId, root_arn
from tests.simulators.modules import ACCOUNT, FrontEnd, ModuleDomain

pytestmark = pytest.mark.slow

OTHER_ACCOUNT = "444455556666"
MAX_STEPS_PER_FRAME = 2 * MAX_EVALUATION_STEPS + CPU_BURST_ALLOWANCE_PER_ACCOUNT_MS * EVALUATION_STEPS_PER_MS
"""Steps of one account in a frame: its share, and what was begun before that was taken."""


def _make_policy(**statement: Any) -> str:
    allowed = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    denied = {"Effect": "Deny", "Principal": "*", "Action": "kms:*", "Resource": "*"} | statement
    return json.dumps({"Version": "2012-10-17", "Statement": [allowed, denied]}, separators=(",", ":"))


@pytest.fixture
def budget_charges(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Records every charge."""
    made: list[int] = []
    spend = PolicyEvaluationBudget.spend

    def counted(budget: PolicyEvaluationBudget, steps: int) -> None:
        spend(budget, steps)
        made.append(steps)

    monkeypatch.setattr(PolicyEvaluationBudget, "spend", counted)
    return made


def _make_page_of_records(front_end: FrontEnd) -> list[KeyRecord]:
    """Return the records of a thousand keys that the module has not seen."""
    vault = front_end.domain.hosts[0].module.vault
    metadata = decode_metadata(vault.decrypt_metadata(front_end.records[front_end.create()].head))
    heads = [encode_metadata(replace(metadata, key_id=f"{number:08x}{metadata.key_id[8:]}")) for number in range(1_000)]
    return [KeyRecord(vault.encrypt_metadata(one).head, {}, {}) for one in heads]


def test_expensive_policies_are_throttled(budget_charges: list[int]) -> None:
    """The other account is served."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    cheap = front_end.create()
    policy = _make_policy(Condition={"ForAnyValue:StringLike": {"kms:EncryptionContextKeys": ["*?a"] * 90}})
    key = KeyId(front_end.call_successfully("CreateKey", {"Policy": policy})["KeyMetadata"]["KeyId"])
    front_end.domain.clock.time += 1_000
    costly = []
    for place in range(MAX_ITEMS_PER_FRAME - 2):  # no two alike, for then one is judged for both
        names = {f"name-{place}-{number}": "" for number in range(100)}
        body = json.dumps({"KeyId": key, "Plaintext": "eA==", "EncryptionContext": names}).encode()
        costly.append(front_end.make_work_item("Encrypt", body, front_end.records[key]))
    small = front_end.make_work_item(
        "Encrypt", json.dumps({"KeyId": cheap, "Plaintext": "eA=="}).encode(), front_end.records[cheap]
    )
    theirs = front_end.make_work_item(
        "GenerateRandom", b'{"NumberOfBytes":8}', account=OTHER_ACCOUNT, principal=root_arn(OTHER_ACCOUNT)
    )
    budget_charges.clear()
    *judged, own, other = [outcome.code for outcome in front_end.submit(*costly, small, theirs)]
    assert judged[0] == own == other == ""
    assert judged[-1] == "ThrottlingException"
    assert sum(budget_charges) < MAX_STEPS_PER_FRAME
    assert (
        front_end.submit_one("ListKeys", b'{"Limit":1000}', *_make_page_of_records(front_end)).code
        == "ThrottlingException"
    )


@pytest.mark.parametrize("text", ["?a*", "*", "\\u002a", "a"])
def test_policies_are_parsed_quickly(budget_charges: list[int], text: str) -> None:
    """An ARN as long as a whole policy is refused early or parsed at once."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    policy = _make_policy(Resource=["arn:aws:kms:a:b:@", "arn:aws:kms:a:b:key/*"])  # a Deny must name some key
    policy = policy.replace("@", text * ((MAX_POLICY_BYTES - len(policy)) // len(text)))
    body = json.dumps({"Policy": policy}).encode()
    budget_charges.clear()
    outcomes = front_end.submit(*[front_end.make_work_item("CreateKey", body) for _ in range(MAX_ITEMS_PER_FRAME)])
    assert {outcome.code for outcome in outcomes} <= {"", "LimitExceededException", "ThrottlingException"}
    assert sum(budget_charges) < MAX_STEPS_PER_FRAME


def test_listing_many_grants_is_throttled(budget_charges: list[int]) -> None:
    """Although the requests are short."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    key = front_end.create()
    vault = front_end.domain.hosts[0].module.vault
    grant = KeyGrant("0" * 64, 1, ACCOUNT, root_arn(ACCOUNT), root_arn(ACCOUNT), ("Encrypt",), None, "")
    many = encode_grants(tuple([replace(grant, grant_id=f"{number:064x}") for number in range(3_000)]))
    metadata = replace(
        decode_metadata(vault.decrypt_metadata(front_end.records[key].head)), grants=compute_attachment_digest(many)
    )
    record = KeyRecord(vault.encrypt_metadata(encode_metadata(metadata)).head, {}, {GRANTS_ATTACHMENT: many})
    body = json.dumps({"RetiringPrincipal": root_arn(ACCOUNT)}).encode()
    budget_charges.clear()
    codes = [
        one.code
        for one in front_end.submit(
            *[front_end.make_work_item("ListRetirableGrants", body, record)] * MAX_ITEMS_PER_FRAME
        )
    ]
    assert (codes[0], codes[-1]) == ("", "ThrottlingException")
    assert sum(budget_charges) < MAX_STEPS_PER_FRAME


def test_parsing_many_grants_is_throttled(budget_charges: list[int]) -> None:
    """After each new grant, the next use of the key parses all of them."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    key = front_end.create()
    grant = {"KeyId": key, "GranteePrincipal": root_arn(ACCOUNT), "Operations": ["Encrypt"]}
    codes = []
    for number in range(100):
        pairs = {f"{number}-{pair}".ljust(192, "n"): "v" * 192 for pair in range(8)}
        body = json.dumps(grant | {"Constraints": {"EncryptionContextSubset": pairs}}).encode()
        codes.append(front_end.submit_one("CreateGrant", body, front_end.records[key]).code)
    assert (codes[0], codes[-1]) == ("", "ThrottlingException")
    assert sum(budget_charges) < MAX_STEPS_PER_FRAME


def test_listing_many_keys_is_throttled(budget_charges: list[int]) -> None:
    """Each record of the page is decrypted unless it is cached."""
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    pages = [_make_page_of_records(front_end) for _ in range(10)]
    budget_charges.clear()
    codes = [
        one.code
        for one in front_end.submit(*[front_end.make_work_item("ListKeys", b'{"Limit":1000}', *one) for one in pages])
    ]
    assert (codes[0], codes[-1]) == ("", "ThrottlingException")
    assert sum(budget_charges) < MAX_STEPS_PER_FRAME
    opened = pages[codes.count("") - 1]
    again = front_end.submit(*[front_end.make_work_item("ListKeys", b'{"Limit":1000}', *opened)] * MAX_ITEMS_PER_FRAME)
    assert {one.code for one in again} == {""}
