"""A statement says only what its proof shows, for a domain ID from elsewhere."""

import json
import os
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.admin.domain.shred_receipts import build_statement
from keystead.cli.app import run_cli
from keystead.core.domain.domain_token import decode_body, hash_token
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.domain.promise import PROMISE_CODEC, sign_promise_to_install_domain_token
from keystead.core.keys import erasure_statement as statements
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.core.keys.erasure_text import Claims
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.digest import format_fingerprint, sha256
from tests.simulators.bounded_domain import SWITCH, BoundedDomain

FIXTURE = json.loads((Path(__file__).parents[4] / "tools/history_fixture.json").read_text())
FILES = {name: bytes.fromhex(content) for name, content in FIXTURE["files"].items()}
DOMAIN = verify_genesis_document(FILES["genesis"]).domain
LATE_DAY = 36_525


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    folder = tmp_path_factory.mktemp("domain")
    for name, content in FILES.items():
        (folder / name).write_bytes(content)
    (folder / "receipt").write_bytes(bytes.fromhex(FIXTURE["receipt"]))
    return folder


def convert_to_format_1(content, domain):
    """Return the statement in the format that customers still have, but that nothing writes any more."""
    newer = statements._decode_proof(content)  # noqa: SLF001 - to leave out its claims
    proof = statements.ErasureProof(newer.receipt, newer.genesis, newer.tokens, newer.notes)
    return statements.encode_statement(proof, statements.verify_proof(proof, domain))


@pytest.fixture(scope="module")
def content(directory):
    return convert_to_format_1(build_format_2(directory, Claims()), DOMAIN)


def test_format_1_never_changes(content):
    assert sha256(content).hex() == "7aa604cbfb81de947cac7e138fe1a2f1485ddedf1a23ed1c29ef83c0c9313164"
    assert DOMAIN.hex()[:8].encode() not in content


def build_format_2(directory, claims):
    domain = DomainDirectory(HostDisk(directory, public=True), DOMAIN)
    return build_statement(bytes.fromhex(FIXTURE["receipt"]), domain, ["Acme"], claims)


def test_format_2_never_changes(directory):
    dated, undated = build_format_2(directory, Claims(LATE_DAY, LATE_DAY + 14)), build_format_2(directory, Claims())
    assert sha256(dated + undated).hex() == "59b588af7d73cf96ef8b503ad2182506b825ab4332273dfce0cd61898473bdd2"
    assert DOMAIN.hex()[:8].encode() not in dated


def test_format_2_marks_each_date_that_no_module_has_signed(directory, tmp_path, capsys):
    (tmp_path / "file").write_bytes(build_format_2(directory, Claims(LATE_DAY, LATE_DAY + 14)))
    verify = ["shred", "verify", str(tmp_path / "file"), "--domain", DOMAIN.hex()]
    assert run_cli(verify) == ExitStatus.DONE
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "The statement is verified, apart from what the operator claims. It says:"
    assert lines[1].startswith("The erasure is complete")
    assert [line.startswith("UNVERIFIED") for line in lines if "2070-01-" in line] == [True, True]
    assert run_cli([*verify, "--json"]) == ExitStatus.DONE
    claims = json.loads(capsys.readouterr().out)["unverified_claims"]
    assert claims == {"completed_by": "2070-01-01", "backups_kept_until": "2070-01-15"}


@pytest.mark.parametrize(("old", "new"), [(b"format 2", b"format 1"), (b"format 2", b"format 4"), (b"-15 ", b"-02 ")])
def test_an_edited_statement_of_format_2_is_refused(directory, old, new):
    content = build_format_2(directory, Claims(LATE_DAY, LATE_DAY + 14))
    with pytest.raises(errors.Refusal):
        statements.verify_statement(content.replace(old, new), DOMAIN)


@pytest.mark.parametrize("claims", [Claims(completed_by=1), Claims(backups_kept_until=1)])
def test_no_claim_precedes_the_erasure(directory, claims):
    with pytest.raises(errors.ForbiddenError, match="contradict"):
        build_format_2(directory, claims)


@pytest.mark.parametrize(("days_after_marking", "is_known"), [(0, True), (-1, False), (100_000, False)])
def test_away_from_the_host_only_a_possible_time_of_the_receipt_is_claimed(
    directory, content, tmp_path, monkeypatch, days_after_marking, is_known
):
    marked = statements.verify_statement(content, DOMAIN).body.marked
    monkeypatch.setattr("keystead.host.system.HostClock.now", lambda _: marked + 9 * statements.DAY_MS)
    receipt, file = tmp_path / "receipt", tmp_path / "file"
    receipt.write_bytes(bytes.fromhex(FIXTURE["receipt"]))
    os.utime(receipt, (0, marked // 1000 + 1 + days_after_marking * 86_400))
    verify = ["shred", "verify", "--domain-directory", str(directory), "--domain", DOMAIN.hex(), str(receipt)]
    assert run_cli([*verify, "--format", "2"]) == ExitStatus.USAGE
    assert run_cli([*verify, "--format", "1", "--statement", str(file)]) == ExitStatus.USAGE
    assert run_cli([*verify, "--format", "2", "--statement", str(file)]) == ExitStatus.DONE
    claims = statements.verify_statement(file.read_bytes(), DOMAIN).claims
    assert claims == Claims(completed_by=marked // statements.DAY_MS if is_known else 0)


@pytest.mark.parametrize("options", [[], ["--key", "acme"], ["--domain", DOMAIN.hex()]])
def test_the_command_for_signatures_names_the_one_for_statements(content, tmp_path, capsys, options):
    (tmp_path / "file").write_bytes(content)
    assert run_cli(["verify", str(tmp_path / "file"), *options]) != ExitStatus.DONE
    advice = capsys.readouterr().err.rpartition(": keystead ")[2].split()
    assert run_cli([DOMAIN.hex() if word == "ID" else word for word in advice]) == ExitStatus.DONE


def test_the_history_ties_the_fingerprint_to_the_domain_id(tmp_path, capsys):
    domain = BoundedDomain(modules=1).shred_new_key().rotate()
    first = format_fingerprint(compute_statement_fingerprint(domain.state))
    domain.add()
    second, version = format_fingerprint(compute_statement_fingerprint(domain.state)), domain.state.version
    (tmp_path / "file").write_bytes(
        build_statement(domain.rotate(3).make_receipt(), domain.read_directory(), [], Claims())
    )
    verify, domain_id = ["shred", "verify", str(tmp_path / "file")], domain.state.domain.hex()
    assert run_cli([*verify, "--domain", domain_id, "--json"]) == ExitStatus.DONE
    assert json.loads(capsys.readouterr().out)["statement_fingerprints"] == [
        {"since_version": 0, "value": first},
        {"since_version": version, "value": second},
    ]
    assert run_cli([*verify, "--fingerprint", first, "--domain", domain_id]) == ExitStatus.DONE
    assert capsys.readouterr().out.endswith(
        f"From version {version}, the domain has the statement fingerprint {second}\n"
    )
    assert (
        run_cli([*verify, "--fingerprint", format_fingerprint(bytes(32)), "--domain", domain_id]) == ExitStatus.REFUSED
    )
    assert run_cli([*verify, "--fingerprint", second, "--domain", "ab" * 32]) == ExitStatus.REFUSED


def test_a_fingerprint_alone_accepts_no_receipt_of_other_modules(tmp_path):
    """Whoever has the disk of a replaced module could otherwise get around its withdrawn fingerprint with format 2."""
    domain = BoundedDomain(modules=1).shred_new_key().rotate()
    receipt, withdrawn = domain.make_receipt(), format_fingerprint(compute_statement_fingerprint(domain.state))
    domain.add()
    domain.remove(domain.hosts[0])
    published = format_fingerprint(compute_statement_fingerprint(domain.state))
    (tmp_path / "file").write_bytes(build_statement(receipt, domain.read_directory(), [], Claims()))
    verify = ["shred", "verify", str(tmp_path / "file"), "--fingerprint"]
    assert run_cli([*verify, published]) == ExitStatus.REFUSED
    assert run_cli([*verify, withdrawn]) == ExitStatus.DONE


def test_what_mail_programs_change_is_ignored(content):
    mailed = b"\xef\xbb\xbf" + content.replace(b"\n", b"\r\n") + b"\r\n"
    assert statements.verify_statement(mailed, DOMAIN).notes == ("Acme",)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b"format 1", b"format 2"),
        (b":key/", b":key/1"),
        (b"does not cover", b"covers"),
        (b"UNVERIFIED", b"VERIFIED"),
        (b'"Acme"', b'"Other"'),
        (b"-----END", b"AAAA\n-----END"),
        (b"END KEYSTEAD ERASURE PROOF-----\n", b"END KEYSTEAD ERASURE PROOF-----\nAll backups are gone."),
    ],
)
def test_an_edited_statement_is_refused(content, old, new):
    with pytest.raises(errors.Refusal):
        statements.verify_statement(content.replace(old, new), DOMAIN)


def flip_last_bit(document):
    return document[:-1] + bytes([document[-1] ^ 1])


def change_last_token(proof, **fields):
    return replace(proof, tokens=(*proof.tokens[:-1], replace(proof.tokens[-1], **fields)))


FORGERIES = {
    "genesis": lambda proof: replace(proof, genesis=flip_last_bit(proof.genesis)),
    "receipt": lambda proof: replace(proof, receipt=flip_last_bit(proof.receipt)),
    "token": lambda proof: change_last_token(proof, token=flip_last_bit(proof.tokens[-1].token)),
    "never installed": lambda proof: change_last_token(proof, promises=()),
    "no history": lambda proof: replace(proof, tokens=()),
    "note of two lines": lambda proof: replace(proof, notes=("Acme\nAll backups are gone.",)),
}


@pytest.mark.parametrize("forgery", FORGERIES)
def test_a_forged_proof_is_refused(content, forgery):
    proof = FORGERIES[forgery](statements._decode_proof(content))  # noqa: SLF001 - as a forger would
    claimed = replace(statements.verify_statement(content, DOMAIN), notes=proof.notes)
    with pytest.raises(errors.Refusal):
        statements.verify_statement(statements.encode_statement(proof, claimed), DOMAIN)


def test_promises_do_not_make_a_forged_token_valid():
    domain = BoundedDomain(modules=1).shred_new_key().rotate()
    receipt, module = domain.make_receipt(), domain.hosts[0].module.identity
    domain.retire()
    content = build_statement(receipt, domain.read_directory(), [], Claims())
    proof = statements._decode_proof(content)  # noqa: SLF001 - likewise
    token = flip_last_bit(proof.tokens[-1].token)
    promise = sign_promise_to_install_domain_token(
        domain.state.domain, decode_body(token).predecessor, hash_token(token), module.id, module.signing
    )
    forged = change_last_token(proof, token=token, promises=(PROMISE_CODEC.encode(promise),))
    with pytest.raises(errors.SignatureError):
        statements.verify_proof(forged, domain.state.domain)


def test_mistakes_on_the_command_line_are_named(directory, monkeypatch):
    verify = ["shred", "verify", "--domain-directory", str(directory), "--domain", DOMAIN.hex()]
    assert run_cli([*verify, str(directory / "receipt"), "--note", "Acme"]) == ExitStatus.USAGE
    monkeypatch.setattr(sys, "platform", "darwin")
    assert run_cli([*verify, str(directory / "receipt")]) == ExitStatus.USAGE
    assert run_cli([*verify, str(directory / "missing")]) == ExitStatus.NOT_FOUND


def test_a_customer_with_a_bare_receipt_is_told_to_ask_for_a_statement(directory, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("KEYSTEAD_DATA", str(tmp_path / "missing"))
    assert run_cli(["shred", "verify", str(directory / "receipt"), "--domain", DOMAIN.hex()]) == ExitStatus.NOT_FOUND
    assert "ask the operators for a statement" in capsys.readouterr().err


def test_the_command_needs_the_right_domain_id_and_never_reveals_it(content, tmp_path, capsys):
    (tmp_path / "file").write_text(content.decode(), "utf-16")  # as PowerShell saves it
    verify = ["shred", "verify", str(tmp_path / "file")]
    assert run_cli(verify) == ExitStatus.USAGE
    assert run_cli([*verify, "--domain", "ab" * 32]) == ExitStatus.REFUSED
    assert DOMAIN.hex()[:8] not in "".join(capsys.readouterr())
    assert run_cli([*verify, "--domain", DOMAIN.hex(), "--json"]) == ExitStatus.DONE
    assert json.loads(capsys.readouterr().out)["unverified_notes"] == ["Acme"]


def test_a_statement_is_written_and_checked_with_a_domain_directory(directory, content, tmp_path):
    file = tmp_path / "file"
    verify = ["shred", "verify", "--domain-directory", str(directory), "--domain", DOMAIN.hex()]
    write = [*verify, str(directory / "receipt"), "--statement", str(file), "--format", "2", "--note"]
    assert run_cli([*write, "two\nlines"]) == ExitStatus.USAGE
    assert run_cli([*write, "Acme"]) == ExitStatus.DONE
    assert run_cli([*write, "Other"]) == ExitStatus.REFUSED
    assert statements.verify_statement(file.read_bytes(), DOMAIN).claims is not None
    assert run_cli([*verify, str(file)]) == ExitStatus.DONE
    file.write_bytes(content)
    assert run_cli([*verify, str(file)]) == ExitStatus.DONE
    file.write_bytes(content.replace(b"does not cover", b"covers"))
    assert run_cli([*verify, str(file)]) == ExitStatus.REFUSED


def test_no_statement_is_written_for_a_forged_receipt(directory):
    domain = DomainDirectory(HostDisk(directory, public=True), DOMAIN)
    with pytest.raises(errors.ForbiddenError):
        build_statement(flip_last_bit(bytes.fromhex(FIXTURE["receipt"])), domain, [], Claims())


@pytest.mark.slow
def test_old_receipts_outlive_pruning_and_their_signers():
    domain = BoundedDomain(modules=1, switches=False).shred_new_key().rotate()
    receipts = [domain.make_receipt()]
    domain.change(SWITCH)
    receipts.append(domain.rotate(2).make_receipt())
    domain.rotate(2).add()
    domain.remove(domain.hosts[0])
    domain.rotate(3)
    for receipt in receipts:
        content = convert_to_format_1(
            build_statement(receipt, domain.read_directory(), [], Claims()), domain.state.domain
        )
        assert statements.verify_statement(content, domain.state.domain).receipt == receipt
        assert b"whoever has their old disks" in content


@pytest.mark.slow
def test_a_pending_erasure_is_not_called_complete(tmp_path, capsys):
    domain = BoundedDomain(modules=3).shred_new_key()
    domain.remove(domain.hosts[-1])
    receipt = domain.rotate().make_receipt()
    (tmp_path / "file").write_bytes(
        convert_to_format_1(build_statement(receipt, domain.read_directory(), [], Claims()), domain.state.domain)
    )
    status = run_cli(["shred", "verify", str(tmp_path / "file"), "--domain", domain.state.domain.hex()])
    assert status == ExitStatus.WAITING
    assert "NOT complete" in capsys.readouterr().out
    plain = build_statement(receipt, domain.read_directory(), [], Claims()).decode()
    assert "Do not treat the data as erased" in plain
    assert "cannot be decrypted" not in plain
    with pytest.raises(errors.ForbiddenError, match="contradict"):
        build_statement(receipt, domain.read_directory(), [], Claims(completed_by=LATE_DAY))
