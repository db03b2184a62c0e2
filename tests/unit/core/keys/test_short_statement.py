"""A statement of format 3 discloses nothing, and verifies against one value that no rotation changes."""

import json
from base64 import b64decode

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.cli.app import run_cli
from keystead.core.domain.state import MemberRole
from keystead.core.keys import short_statement
from keystead.core.keys.erasure_summary import SUMMARY_CODEC, compute_statement_fingerprint
from keystead.core.keys.erasure_text import ClaimsAboutCopies
from keystead.core.keys.short_statement import OperatorClaims, ShortStatement
from keystead.host.terminal import ExitStatus
from keystead.primitives.digest import format_fingerprint, sha256
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.modules import FrontEnd
from tests.simulators.shredded_key import collect_short_proof

LATE_DAY = 36_525
NO_CLAIMS = OperatorClaims()


def write_statement(domain, claims=NO_CLAIMS):
    """Return what the modules sign, even for claims that a verifier refuses."""
    proof = collect_short_proof(domain, domain.records[-1], claims)
    claimed = ShortStatement(SUMMARY_CODEC.decode(proof.summary), len(proof.signers), claims)
    return short_statement.encode_statement(proof, claimed)


def verify(domain, content):
    return short_statement.verify_statement(content, [compute_statement_fingerprint(domain.state)])


@pytest.fixture(scope="module")
def domain():
    return BoundedDomain().shred_new_key().rotate()


def test_a_statement_has_no_name_and_no_document_of_the_domain(domain):
    content, state = write_statement(domain), domain.state
    text, _, armored = content.partition(b"-----BEGIN KEYSTEAD ERASURE PROOF-----")
    proof = b64decode(armored.partition(b"-----END")[0])
    names = [party.name.encode() for party in (*state.members, *state.operators)]
    keys = [*(member.sealing for member in state.members), *(operator.key for operator in state.operators)]
    assert not [value for value in (*names, *keys, *(key.id for key in state.all_domain_keys)) if value in text + proof]
    assert len(proof) < len(state.members) * (32 + 1952 + 3373) + 400
    assert format_fingerprint(compute_statement_fingerprint(state))[7:15].encode() not in text
    assert all(words in text for words in (b"rests on the modules' word", b"A restored copy", b"the disks of all"))
    assert b"It is unknown when the last copy" in text


@pytest.mark.parametrize("switches", [True, False], ids=["bounded", "unbounded"])
def test_rotations_change_neither_the_fingerprint_nor_the_size(switches):
    domain = BoundedDomain(modules=1, switches=switches)
    published = compute_statement_fingerprint(domain.state)
    early = write_statement(domain.shred_new_key().rotate())
    domain.renew(domain.hosts[0])  # as a healing rotation does
    late = write_statement(domain.shred_new_key(age=4).rotate())
    assert len(late) == len(early)
    assert all(short_statement.verify_statement(content, [published]).summary.is_complete for content in (early, late))


def test_the_fingerprint_follows_the_active_modules():
    domain = BoundedDomain(modules=1)
    first = compute_statement_fingerprint(domain.state)
    domain.add(MemberRole.RECOVERY)
    assert compute_statement_fingerprint(domain.state) == first
    added = domain.add()
    assert compute_statement_fingerprint(domain.state) != first
    domain.remove(added)
    assert compute_statement_fingerprint(domain.state) == first
    assert compute_statement_fingerprint(replace(domain.state, domain=bytes(32))) != first


def test_the_largest_statement_has_8_kb_for_each_module_and_8_kb_more(domain):
    notes = ("é" * (short_statement.MAX_BYTES_OF_NOTES // 20),) * 10
    proof = collect_short_proof(
        domain, domain.records[-1], OperatorClaims(notes, ClaimsAboutCopies(LATE_DAY, LATE_DAY))
    )
    statement = short_statement.verify_proof(proof, [compute_statement_fingerprint(domain.state)])
    longest = replace(statement.summary, region="r" * 32, given_up="r" * 32, key_id="mrk-" + "0" * 32)
    proof, statement = replace(proof, summary=SUMMARY_CODEC.encode(longest)), replace(statement, summary=longest)
    none, one = (
        len(short_statement.encode_statement(replace(proof, signers=proof.signers[:count]), statement))
        for count in (0, 1)
    )
    assert none <= 8_000
    assert one - none <= 8_000


def test_modules_sign_only_for_a_key_whose_domain_keys_are_dropped():
    domain = BoundedDomain(modules=1).shred_new_key()
    with pytest.raises(errors.DomainKeyNotDropped):
        write_statement(domain)
    front_end = FrontEnd(domain)
    live_key = front_end.create()
    with pytest.raises(errors.NotShredded):
        collect_short_proof(domain, front_end.records[live_key], NO_CLAIMS)


@pytest.mark.parametrize(
    "claims",
    [
        OperatorClaims(("Acme\nAll backups are gone.",)),
        OperatorClaims(("給" * 100,) * 5),
        OperatorClaims(dates=ClaimsAboutCopies(last_copy_gone_by=1)),
        OperatorClaims(dates=ClaimsAboutCopies(LATE_DAY + 1, 0, LATE_DAY)),
        OperatorClaims(dates=ClaimsAboutCopies(0, LATE_DAY, LATE_DAY)),
    ],
)
def test_impossible_claims_are_refused_although_the_modules_signed_their_digest(domain, claims):
    with pytest.raises(errors.Refusal):
        verify(domain, write_statement(domain, claims))


def test_a_pending_erasure_is_not_called_complete(tmp_path, capsys):
    domain = BoundedDomain().shred_new_key()
    left = domain.remove(domain.hosts[-1])
    (tmp_path / "file").write_bytes(write_statement(domain.rotate()))
    fingerprint = format_fingerprint(compute_statement_fingerprint(domain.state))
    assert run_cli(["shred", "verify", str(tmp_path / "file"), "--fingerprint", fingerprint]) == ExitStatus.WAITING
    text = capsys.readouterr().out
    assert all(words in text for words in ("NOT complete", "Do not treat the data as erased", "only one module"))
    assert left.name not in text
    with pytest.raises(errors.ReceiptRefused):
        verify(domain, write_statement(domain, OperatorClaims(dates=ClaimsAboutCopies(last_copy_gone_by=LATE_DAY))))


def test_the_words_of_the_other_cases_never_change():
    """The vectors have those of a complete erasure with two signers."""
    fields = (bytes(32), bytes(32), "0" * 12, "eu-west-1", "key", 0)
    texts = [
        short_statement.format_statement(ShortStatement(summary, 1, OperatorClaims(dates=dates)))
        for summary, dates in (
            (short_statement.ErasureSummary(*fields, False, "us-east-1", bytes(32)), ClaimsAboutCopies()),  # noqa: FBT003 - in the order of the format
            (short_statement.ErasureSummary(*fields, True, "", bytes(32)), ClaimsAboutCopies(1, 0, 2)),  # noqa: FBT003 - likewise
        )
    ]
    assert (
        sha256(json.dumps(texts).encode()).hex() == "9d81aa349d9c8f054c47cc403d36629273a66e9a26e796fb964d9be8cf6be66c"
    )


def test_the_command_needs_the_right_fingerprint_and_never_reveals_it(domain, tmp_path, capsys):
    fingerprint = format_fingerprint(compute_statement_fingerprint(domain.state))
    content = write_statement(domain, OperatorClaims(("Acme",), ClaimsAboutCopies(last_copy_gone_by=LATE_DAY)))
    (tmp_path / "file").write_text(content.decode(), "utf-16", newline="\r\n")  # as PowerShell saves it
    command = ["shred", "verify", str(tmp_path / "file")]
    assert run_cli(command) == ExitStatus.USAGE
    assert run_cli([*command, "--domain", domain.state.domain.hex()]) == ExitStatus.USAGE
    assert run_cli([*command, "--fingerprint", domain.state.domain.hex()]) == ExitStatus.USAGE
    assert run_cli([*command, "--fingerprint", format_fingerprint(bytes(32))]) == ExitStatus.REFUSED
    assert run_cli([*command, "--fingerprint", fingerprint, "--domain", "ab" * 32]) == ExitStatus.REFUSED
    assert run_cli([*command, "--fingerprint", fingerprint, "--data", str(tmp_path)]) == ExitStatus.USAGE
    assert run_cli(["verify", str(tmp_path / "file")]) != ExitStatus.DONE
    output = "".join(capsys.readouterr())
    assert fingerprint[7:15] not in output
    assert output.endswith("--fingerprint VALUE\n")
    assert run_cli([*command, "--fingerprint", fingerprint, "--json"]) == ExitStatus.DONE
    report = json.loads(capsys.readouterr().out)
    assert (report["status"], report["unverified_notes"]) == ("SHRED_COMPLETE", ["Acme"])
    assert report["unverified_claims"]["last_copy_gone_by"] == "2070-01-01"
    assert [line[:11] for line in report["statement"] if "2070-01-01" in line] == ["UNVERIFIED:"]
