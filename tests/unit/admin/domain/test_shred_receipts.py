"""``keystead shred``: gathering the signatures of a receipt, and verifying it."""

import asyncio
import json
from collections.abc import Mapping
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from keystead.admin.domain import shred_receipts as receipts
from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.domain.shred_receipts import verify_receipt
from keystead.admin.erasure.receipt_stores import has_complete_receipt
from keystead.backup.state import verification_cache
from keystead.cli.app import run_cli
from keystead.core.domain import checkpoints
from keystead.core.keys.receipt import (
    BOUNDED_RECEIPT_BODY_CODEC,
    RECEIPT_BODY_CODEC,
    RECEIPT_CODEC,
    decode_receipt_body,
    encode_receipt,
    sign_receipt_body,
)
from keystead.core.protocols.module_session.messages import ShreddingReceiptResponse, SignReceipt
from keystead.errors import NoDomain, OperatorError, PeerUnavailable, ReceiptRefused, Refusal
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.output.printing import print_result
from keystead.persistence.domain.domain_directory import format_token_file_name, publish_genesis_document
from tests.simulators.bounded_domain import SWITCH, BoundedDomain
from tests.simulators.modules import ACCOUNT, FrontEnd
from tests.simulators.shredded_key import ShreddedKey
from tests.simulators.stored_domain import make_installation, store_record
from tests.unit.core.domain.example_domain import PARTIES

Answers = Mapping[str, ShreddingReceiptResponse | Refusal | PeerUnavailable]


class FakePeers(LocalServicesClient):
    """Modules with given answers."""

    def __init__(self, answers: Answers) -> None:
        super().__init__(Path())
        self._answers = answers

    def list_module_addresses(self) -> list[str]:
        """Return the addresses of the modules."""
        return list(self._answers)

    def request_receipt_signature(self, address: str, request: SignReceipt) -> ShreddingReceiptResponse:
        """Return the answer of a module."""
        answer = self._answers[address]
        if isinstance(answer, Refusal | PeerUnavailable):
            raise answer
        return answer


@pytest.fixture(scope="module")
def shredded_key() -> ShreddedKey:
    """Return a key that was shredded, and whose domain key was dropped."""
    return ShreddedKey().rotate()


def request_module_signature(story: ShreddedKey, host: int) -> ShreddingReceiptResponse:
    """Return the signature of a module."""
    answer = story.request_receipt(host)
    assert isinstance(answer, ShreddingReceiptResponse)
    return answer


def gather_module_signatures(story: ShreddedKey, answers: Answers) -> dict[bytes, ShreddingReceiptResponse]:
    """Gather the signatures of these modules."""
    question = SignReceipt(b"", {}, story.domain.operators["officer"].id, b"")
    return receipts.collect_signatures(story.domain.state, question, FakePeers(answers))


def test_a_non_member_does_not_invalidate_a_receipt(shredded_key: ShreddedKey) -> None:
    """A module may wait to be added, or be down without being a member."""
    found = gather_module_signatures(
        shredded_key,
        {
            "1": request_module_signature(shredded_key, 0),
            "2": NoDomain("blank"),
            "3": request_module_signature(shredded_key, 1),
            "4": PeerUnavailable("down"),
        },
    )
    assert found.keys() == shredded_key.domain.state.active_member_ids


@pytest.mark.parametrize(
    ("other", "told"),
    [(PeerUnavailable("down"), "did not sign"), (Refusal("not yet"), "refused to sign the receipt: not yet")],
)
def test_a_member_that_does_not_sign_is_reported(
    shredded_key: ShreddedKey, other: Refusal | PeerUnavailable, told: str
) -> None:
    """A receipt needs the signatures of all active members."""
    with pytest.raises(OperatorError, match=told):
        gather_module_signatures(shredded_key, {"1": request_module_signature(shredded_key, 0), "2": other})


def test_duplicate_and_invalid_signatures_do_not_count(shredded_key: ShreddedKey) -> None:
    """A module at two addresses counts once, and an invalid signature never."""
    mine = request_module_signature(shredded_key, 0)
    forged = ShreddingReceiptResponse(mine.body, bytes(len(mine.signature)))
    for other in (mine, forged):
        with pytest.raises(OperatorError, match="did not sign"):
            gather_module_signatures(shredded_key, {"1": mine, "2": other})


def test_members_at_different_versions_sign_no_common_receipt(shredded_key: ShreddedKey) -> None:
    """Their lists of former holders of the domain key differ."""
    mine = request_module_signature(shredded_key, 0)
    with pytest.raises(OperatorError, match="different versions"):
        receipts._combine_responses({b"1": mine, b"2": ShreddingReceiptResponse(mine.body + b"x", mine.signature)})  # noqa: SLF001 - likewise


def test_a_receipt_that_no_verifier_could_read_is_refused(shredded_key: ShreddedKey) -> None:
    response = request_module_signature(shredded_key, 0)
    body = RECEIPT_BODY_CODEC.decode(response.body)
    material = replace(body.materials[0], domain_keys=body.materials[0].domain_keys * 1_000)
    encoded = RECEIPT_BODY_CODEC.encode(replace(body, materials=(material,) * 26))
    with pytest.raises(OperatorError, match="was not written"):
        receipts._combine_responses({b"1": replace(response, body=encoded)})  # noqa: SLF001 - likewise


def test_a_receipt_is_verified_with_the_domains_documents_alone(
    shredded_key: ShreddedKey, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Exit status 0 means complete. A region that was given up is named; a changed receipt is invalid."""
    disk = HostDisk(tmp_path / "domain", public=True)
    for version in range(1 + len(shredded_key.tokens)):
        shredded_key.domain.publish(disk, version)
    where = DomainDocumentLocation(
        data=tmp_path, directory=tmp_path / "domain", domain=shredded_key.domain.state.domain.hex()
    )
    receipt = tmp_path / "one.receipt"
    receipt.write_bytes(shredded_key.collect_signed_receipt())
    assert print_result(verify_receipt(where, receipt), as_json=True) == 0
    told = json.loads(capsys.readouterr().out)
    assert (told["status"], told["outstanding"]) == ("SHRED_COMPLETE", [])
    assert told["key"].endswith(f":key/{shredded_key.key}")
    assert print_result(verify_receipt(where, receipt), as_json=False) == 0
    summary = capsys.readouterr().out.partition("\n\n")[0]
    names = [member.name for member in shredded_key.domain.state.members]
    assert all(text in summary for text in (told["key"], told["marked"], "is complete", *names, "copies of disks"))
    assert not any(jargon in summary for jargon in ("slot", "L3", "domain", "drop"))
    body = msgspec.structs.replace(
        RECEIPT_BODY_CODEC.decode(request_module_signature(shredded_key, 0).body), given_up="us-west-2"
    )
    members = [host.module.identity for host in shredded_key.domain.hosts]
    named = RECEIPT_BODY_CODEC.encode(body)
    receipt.write_bytes(
        encode_receipt(named, [sign_receipt_body(named, member.id, member.signing) for member in members])
    )
    assert print_result(verify_receipt(where, receipt), as_json=False) == 0
    assert "the primary key in us-west-2 never confirmed" in capsys.readouterr().out
    receipt.write_bytes(shredded_key.collect_signed_receipt()[:-1])
    with pytest.raises(OperatorError, match="not a valid receipt"):
        print_result(verify_receipt(where, receipt), as_json=False)


def test_a_receipt_with_exchanged_signatures_is_refused(shredded_key, tmp_path, capsys):
    domain = shredded_key.domain
    for version in range(domain.state.version + 1):
        domain.publish(HostDisk(tmp_path / "domain", public=True), version)
    receipt = RECEIPT_CODEC.decode(shredded_key.collect_signed_receipt())
    first, second = receipt.signatures
    forged = replace(receipt, signatures=(replace(first, signature=second.signature), second))
    (tmp_path / "receipt").write_bytes(RECEIPT_CODEC.encode(forged))
    source = ["--domain-directory", str(tmp_path / "domain"), "--domain", domain.state.domain.hex()]
    assert run_cli(["shred", "verify", str(tmp_path / "receipt"), *source]) == ExitStatus.REFUSED
    assert "not a valid receipt" in capsys.readouterr().err


def test_a_forged_receipt_does_not_finish_an_erasure(shredded_key, tmp_path):
    receipt = RECEIPT_CODEC.decode(shredded_key.collect_signed_receipt())
    domain = shredded_key.domain
    file = tmp_path / f"{shredded_key.key}.receipt"
    file.write_bytes(RECEIPT_CODEC.encode(receipt))
    assert has_complete_receipt(file, domain)
    first, second = receipt.signatures
    file.write_bytes(encode_receipt(receipt.body, [replace(first, signature=second.signature), second]))
    with pytest.raises(OperatorError, match="not a receipt of this domain"):
        has_complete_receipt(file, domain)


def test_receipts_of_earlier_members_need_no_second_verification_of_the_history(tmp_path, monkeypatch):
    domain = BoundedDomain(switches=False).shred_new_key().rotate()
    (tmp_path / "unbounded").write_bytes(domain.make_receipt())
    domain.change(SWITCH)
    (tmp_path / "bounded").write_bytes(domain.rotate().make_receipt())
    domain.add()
    for name, content in domain.rotate(3).disk.snapshot().items():
        HostDisk(tmp_path / "domain").write(name, content)
    DataDirectory(tmp_path).complete_initialization(Installation(ACCOUNT, "us-east-1", domain.state.domain.hex()))
    verify = Mock(wraps=checkpoints.verify_later_token)
    monkeypatch.setattr(checkpoints, "verify_later_token", verify)
    for _process in range(2):
        monkeypatch.setattr(verification_cache, "_histories", {})
        monkeypatch.setattr(verification_cache, "_own_tokens", {})
        for name in ("unbounded", "bounded"):
            assert (
                print_result(verify_receipt(DomainDocumentLocation(data=tmp_path), tmp_path / name), as_json=True) == 0
            )
    tokens = [call.args[2] for call in verify.call_args_list]
    assert len(tokens) == len(set(tokens)) > 0


def test_a_token_that_was_replaced_after_its_verification_vouches_for_no_receipt():
    domain = BoundedDomain().shred_new_key().rotate()
    receipt, other_token = domain.make_receipt(), domain.tokens[-1]
    domain.add()
    directory = domain.read_directory()
    domain.disk.write(format_token_file_name(domain.state.lineage.authority_changes[0]), other_token)
    with pytest.raises(ReceiptRefused):
        receipts.verify_against_domain(receipt, directory)


def test_a_customer_is_told_that_a_pending_erasure_is_not_complete(tmp_path, capsys):
    domain = BoundedDomain(modules=3).shred_new_key()
    domain.remove(domain.hosts[-1])
    for name, content in domain.rotate().disk.snapshot().items():
        HostDisk(tmp_path).write(name, content)
    (tmp_path / "receipt").write_bytes(domain.make_receipt())
    source = DomainDocumentLocation(data=tmp_path, directory=tmp_path, domain=domain.state.domain.hex())
    assert print_result(verify_receipt(source, tmp_path / "receipt"), as_json=False) == ExitStatus.WAITING
    assert "is NOT complete" in capsys.readouterr().out.splitlines()[1]


def test_a_receipt_must_be_from_the_expected_domain_among_the_regions(shredded_key, tmp_path):
    domain, europe = shredded_key.domain, tmp_path / "regions" / "eu-west-1"
    own_id, other_id = domain.state.domain.hex(), PARTIES.state.domain.hex()
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), PARTIES.genesis)
    DataDirectory(tmp_path).complete_initialization(Installation(ACCOUNT, "us-east-1", other_id))
    europe.mkdir(parents=True)
    for version in range(domain.state.version + 1):
        domain.publish(HostDisk(europe / "domain", public=True), version)
    DataDirectory(europe).complete_initialization(Installation(ACCOUNT, "eu-west-1", own_id))
    (tmp_path / "receipt").write_bytes(shredded_key.collect_signed_receipt())
    command = ["shred", "verify", str(tmp_path / "receipt"), "--data", str(tmp_path)]
    assert run_cli(command) == ExitStatus.DONE
    assert run_cli([*command, "--domain", own_id.upper()]) == ExitStatus.DONE
    assert run_cli([*command, "--domain", other_id]) == ExitStatus.REFUSED
    assert run_cli([*command, "--domain", "ab" * 32]) == ExitStatus.REFUSED


def verify_in_directory(domain, receipt, directory, *, as_json):
    for name, content in domain.disk.snapshot().items():
        HostDisk(directory).write(name, content)
    (directory / "receipt").write_bytes(receipt)
    source = DomainDocumentLocation(data=directory, directory=directory, domain=domain.state.domain.hex())
    return print_result(verify_receipt(source, directory / "receipt"), as_json=as_json)


def test_a_receipt_that_a_restored_domain_lacks_warns_that_the_key_may_work(tmp_path):
    domain = BoundedDomain(modules=1)
    restored = domain.fork()
    receipt = domain.shred_new_key().rotate().make_receipt()
    with pytest.raises(OperatorError) as refusal:
        verify_in_directory(restored, receipt, tmp_path, as_json=False)
    assert "the key may work again" in refusal.value.next_step


def test_a_receipt_says_whether_its_signers_are_still_members(tmp_path, capsys):
    domain = BoundedDomain(modules=1).shred_new_key().rotate()
    (signer,) = domain.state.members
    receipt = domain.make_receipt()
    assert verify_in_directory(domain, receipt, tmp_path, as_json=False) == ExitStatus.DONE
    summary = capsys.readouterr().out
    assert "Every signer is still a member" in summary
    assert "Warning: only one module has signed" in summary

    domain.add()
    domain.remove(domain.hosts[0])
    assert verify_in_directory(domain, receipt, tmp_path, as_json=False) == ExitStatus.DONE
    summary = capsys.readouterr().out
    assert (
        f"no longer members at version {domain.state.version}, the newest that is known here: {signer.name}" in summary
    )
    assert "Warning: no current member has signed" in summary
    assert verify_in_directory(domain, receipt, tmp_path, as_json=True) == ExitStatus.DONE
    report = json.loads(capsys.readouterr().out)
    assert report["signers"] == [{"id": signer.id.hex(), "name": signer.name, "is_member": False}]
    assert (report["status"], report["newest_version"]) == ("SHRED_COMPLETE", domain.state.version)

    assert verify_in_directory(domain, domain.make_receipt(), tmp_path, as_json=True) == ExitStatus.DONE
    assert [entry["is_member"] for entry in json.loads(capsys.readouterr().out)["signers"]] == [True]


@pytest.mark.parametrize(
    ("key_id", "stored", "status", "result", "sentence"),
    [
        (None, "tombstone", ExitStatus.DONE, "no_material", "The erasure is complete"),
        (None, "nothing", ExitStatus.DONE, "not_checked", "The key's record was not checked"),
        (None, "live", ExitStatus.REFUSED, None, "has key material again"),
        ("mrk-" + "a" * 32, "live", ExitStatus.DONE, "has_material", "has key material here again"),
    ],
)
def test_a_receipt_is_compared_with_the_record_of_its_key(tmp_path, capsys, key_id, stored, status, result, sentence):
    domain = BoundedDomain().shred_new_key().rotate()
    body = decode_receipt_body(RECEIPT_CODEC.decode(domain.make_receipt()).body)
    key_id = key_id or body.key_id
    encoded = BOUNDED_RECEIPT_BODY_CODEC.encode(replace(body, key_id=key_id))
    signatures = [sign_receipt_body(encoded, host.member.id, host.module.identity.signing) for host in domain.hosts]
    make_installation(domain, tmp_path)
    (tmp_path / "receipt").write_bytes(encode_receipt(encoded, signatures))
    front_end = FrontEnd(domain)
    live_key = front_end.create()
    if record := {"tombstone": domain.records[-1], "live": front_end.records[live_key]}.get(stored):
        asyncio.run(store_record(tmp_path, key_id, record))

    command = ["shred", "verify", str(tmp_path / "receipt"), "--data", str(tmp_path)]
    assert run_cli(command) == status
    text = "".join(capsys.readouterr())
    assert sentence in text
    assert ("The erasure is complete" in text) == (stored == "tombstone")
    assert run_cli([*command, "--json"]) == status
    if result:
        assert json.loads(capsys.readouterr().out)["key_record"]["result"] == result
