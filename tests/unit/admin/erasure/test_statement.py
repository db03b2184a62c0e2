"""``keystead shred verify --statement``, with modules in memory."""

import asyncio
import json
from functools import partial

import pytest
from msgspec.structs import replace

from keystead.admin.domain import shred_receipts, signing
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.erasure import last_copy, statement
from keystead.cli.app import run_cli
from keystead.core.keys.short_statement import OperatorClaims
from keystead.core.protocols.module_session import messages
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import publish_data_format_level
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.modules import FrontEnd
from tests.simulators.shredded_key import collect_short_proof
from tests.simulators.stored_domain import make_installation, store_record


class Installation:
    """A data directory with a shredded key and its receipt."""

    def __init__(self, folder, capsys):
        self.folder, self._capsys = folder, capsys
        self.domain = BoundedDomain().shred_new_key().rotate()
        self.responding = self.domain.hosts
        self.output = folder / "erasure.txt"
        (folder / "receipt").write_bytes(self.domain.make_receipt())
        self.publish()
        publish_data_format_level(HostDisk(folder / "domain"), statement.MIN_FORMAT_LEVEL)
        self.key = shred_receipts.verify_against_domain(self.domain.make_receipt(), self.domain.read_directory()).key_id
        asyncio.run(store_record(folder, self.key, self.domain.records[-1]))

    def publish(self):
        make_installation(self.domain, self.folder)
        self.responding = self.domain.hosts

    def run(self, *words, status=ExitStatus.DONE):
        result = run_cli([*map(str, words)])
        output = "".join(self._capsys.readouterr())
        assert result == status, output
        return output

    def write(self, *options, status=ExitStatus.DONE):
        words = (self.folder / "receipt", "--statement", self.output, "--data", self.folder, *options)
        output = self.run("shred", "verify", *words, status=status)
        assert self.output.exists() == (status in {ExitStatus.DONE, ExitStatus.WAITING})
        return output

    def verify(self, status=ExitStatus.DONE):
        published = json.loads(self.run("domain", "show", "--data", self.folder, "--json"))["statement_fingerprint"]
        return self.run("shred", "verify", self.output, "--fingerprint", published, status=status)


@pytest.fixture
def site(tmp_path, monkeypatch, capsys):
    site = Installation(tmp_path, capsys)

    def ask(_, address, request):
        return messages.expect_response(messages.ShreddingReceiptResponse, site.responding[address].call(request))

    monkeypatch.setattr(LocalServicesClient, "list_module_addresses", lambda _: range(len(site.responding)))
    monkeypatch.setattr(LocalServicesClient, "request_receipt_signature", ask)
    monkeypatch.setattr(signing, "load_submitter_key", lambda *_: site.domain.keys["officer"])
    monkeypatch.setattr("keystead.host.system.HostClock.now", lambda _: site.domain.clock.now())
    return site


def test_the_default_statement_verifies_against_what_domain_show_prints(site):
    assert "is complete" in site.write("--note", "Acme")
    assert site.output.read_text().startswith("Keystead erasure statement, format 3\n")
    assert 'UNVERIFIED: "Acme"' in site.verify()


def test_an_old_receipt_gets_the_signatures_of_the_present_modules(site):
    site.write()
    site.domain.add()
    site.publish()
    site.verify(ExitStatus.REFUSED)
    assert "modules have changed since" in site.run("shred", "verify", site.output, "--data", site.folder)
    site.output.unlink()
    site.write()
    assert "All 3 modules" in site.verify()


def test_a_second_run_accepts_only_the_same_statement(site):
    site.write("--note", "Acme")
    content = site.output.read_bytes()
    assert "already has this statement" in site.write("--note", "Acme")
    again = ("shred", "verify", site.folder / "receipt", "--statement", site.output, "--data", site.folder, "--note")
    assert "already exists" in site.run(*again, "Other", status=ExitStatus.REFUSED)
    assert site.output.read_bytes() == content
    for other in (content.replace(b"could write", b"cannot write"), b"\xff no statement", b""):
        site.output.write_bytes(other)
        assert "already exists" in site.run(*again, "Acme", status=ExitStatus.REFUSED)


def test_every_active_module_must_sign(site):
    site.responding = site.domain.hosts[:1]
    assert "did not sign" in site.write(status=ExitStatus.UNREACHABLE)


def test_nothing_is_disclosed_unasked_where_the_modules_cannot_sign(site):
    copy = ("--domain-directory", site.folder / "domain", "--domain", site.domain.state.domain.hex())
    words = ("shred", "verify", site.folder / "receipt", "--statement", site.output, *copy)
    assert "--format 2" in site.run(*words, status=ExitStatus.USAGE)
    HostDisk(site.folder / "domain").write("format-level", b"12")
    assert "upgrade finish" in site.write(status=ExitStatus.REFUSED)
    site.write("--format", "2")


@pytest.mark.parametrize(
    "options", [("--note", "two\nlines"), ("--note", "給" * 100) * 5, ("--format", "2", "--last-copy-gone")]
)
def test_mistakes_write_nothing(site, options):
    site.write(*options, status=ExitStatus.USAGE)


def test_a_short_statement_does_not_stand_in_for_a_receipt(site):
    site.write()
    words = ("shred", "verify", site.output, "--statement", site.folder / "other", "--data", site.folder)
    assert "without a receipt" in site.run(*words, status=ExitStatus.USAGE)


def test_an_installation_refuses_an_edited_statement_and_one_whose_key_is_back(site, monkeypatch):
    site.write()
    check = partial(site.run, "shred", "verify", "--data", site.folder)
    assert "has no key material" in check(site.output)
    (site.folder / "edited").write_text(site.output.read_text().replace("could write", "cannot write"))
    check(site.folder / "edited", status=ExitStatus.REFUSED)
    front_end = FrontEnd(site.domain)
    live_key = front_end.create()
    monkeypatch.setattr(shred_receipts, "read_key_record", lambda *_: front_end.records[live_key])
    assert "has key material again" in check(site.output, status=ExitStatus.REFUSED)


def test_a_complete_receipt_does_not_become_a_pending_statement(site):
    site.domain.remove(site.domain.hosts[-1])
    site.publish()
    assert "--format 2" in site.write(status=ExitStatus.REFUSED)
    (site.folder / "receipt").write_bytes(site.domain.make_receipt())
    assert "not complete" in site.write("--last-copy-gone", status=ExitStatus.REFUSED)
    assert "NOT complete" in site.write(status=ExitStatus.WAITING)


@pytest.mark.parametrize(
    ("fields", "reason"), [({"marked": 1}, "an earlier erasure"), ({"given_up": "us-west-2"}, "never confirmed")]
)
def test_a_receipt_that_leaves_another_copy_open_supports_no_claim(site, monkeypatch, fields, reason):
    monkeypatch.setattr(last_copy, "list_possible_copies", lambda *_: [])
    (site.folder / "receipt").write_bytes(site.domain.forge_receipt(site.domain.make_receipt(), **fields))
    assert reason in site.write("--last-copy-gone", status=ExitStatus.REFUSED)


def test_only_the_option_claims_that_the_last_copy_is_gone(site, monkeypatch):
    assert "no record of any backup" in site.write("--last-copy-gone", status=ExitStatus.REFUSED)
    monkeypatch.setattr(last_copy, "list_possible_copies", lambda *_: [])
    site.write()
    assert "It is unknown when the last copy" in site.verify()
    site.output.unlink()
    site.write("--last-copy-gone")
    assert "UNVERIFIED: The last backup or disk copy" in site.verify()


def test_a_pod_cannot_answer_with_another_statement(site, monkeypatch):
    proof = collect_short_proof(site.domain, site.domain.records[-1], OperatorClaims(("Other",)))
    monkeypatch.setattr(statement, "call_at", lambda *_, **__: proof)
    assert "another statement" in site.write("--note", "Acme", status=ExitStatus.REFUSED)
    monkeypatch.setattr(statement, "call_at", lambda *_, **__: replace(proof, signers=proof.signers[:1]))
    assert "not valid" in site.write("--note", "Other", status=ExitStatus.REFUSED)
