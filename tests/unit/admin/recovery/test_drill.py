"""A drill opens every key with a recovery member, and leaves no trace on its medium."""

import shutil

import pytest

from keystead.admin.recovery import commands
from keystead.admin.recovery.member import create_recovery_member
from keystead.backup.state.continuous_files import read_drills
from keystead.core.backup.drills import NO_MEMBER
from keystead.core.domain.change_request import AddDomainKey, AddMember, RemoveMember, RenewSealingKey
from keystead.core.domain.state import Member, MemberRole
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.signatures import IdentityKey, IdentityPublicKey
from tests.simulators import backup_host
from tests.unit.admin.recovery.domain_with_member import load_current_member, make_passphrase

pytestmark = pytest.mark.slow
site = backup_host.site

WITH_MEDIUM = ("--medium", "medium", "--passphrase-file", "passphrase")


def read_documents(host):
    return DomainDirectory(HostDisk(host.data / "domain"), host.domain.state.domain_id)


def change_domain(host, change):
    host.domain.install(host.domain.propose(change))
    host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)


def add_recovery_member(host, medium):
    with create_recovery_member(medium, read_documents(host), make_passphrase()) as member:
        said = member.get_public_identity()
    public_key = IdentityPublicKey(said.ed25519, said.mldsa65)
    host.member = Member.from_public_keys("safe", public_key, said.sealing, said.slot, MemberRole.RECOVERY)
    change_domain(host, AddMember(host.member))
    for file in host.data.glob("*/root-slot-*"):
        file.unlink()
    return host


def read_files(directory):
    return {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in directory.iterdir()}


@pytest.fixture
def host(site, monkeypatch):
    """A host whose backups only its recovery member opens."""
    monkeypatch.setattr(commands, "_harden_process", lambda: None)  # it cannot be undone in the test's process
    (site.folder / "passphrase").write_text("six words that dice have chosen\n")
    return add_recovery_member(site.create_host(), site.folder / "medium").set_up()


def test_a_drill_follows_a_renewal_in_memory_and_neither_changes_nor_signs_anything(site, host, monkeypatch):
    medium = site.folder / "medium"
    with load_current_member(medium, read_documents(host), make_passphrase()) as member:
        offer = member.propose_sealing_key().offer
    change_domain(host, RenewSealingKey(offer))
    host.create_key()
    host.ship()
    host.back_up()
    (medium / "passphrase-slot-0").write_bytes(bytes(9))  # every other command removes this leftover
    before = read_files(medium)
    assert site.drill(status=6)["proof"] == "checked"
    assert "repeat it with --medium DIRECTORY\n" in site.messages
    monkeypatch.setattr(IdentityKey, "sign", None)

    report = site.drill(*WITH_MEDIUM)

    assert (report["proof"], report["opened_keys"], report["opened_with"]) == ("proved", 2, "safe")
    assert "the drill succeeded" in site.messages
    assert read_files(medium) == before


def test_only_a_drill_that_opens_every_key_on_the_host_counts_for_the_member(site, host):
    site.drill(*WITH_MEDIUM)
    site.drill("--data", host.data, status=6)
    (of_key,) = read_drills(host.data)
    assert of_key.member == NO_MEMBER
    site.drill(*WITH_MEDIUM, "--data", host.data)
    site.drill(*WITH_MEDIUM, "--data", host.data)
    _, drill = read_drills(host.data)
    assert (drill.member, drill.domain_version) == (host.member.id.hex(), host.domain.state.version)

    host.execute("UPDATE key_tokens SET token = substr(token, 1, length(token) - 1) || x'00ff'")
    host.execute("UPDATE key_tokens SET token = CAST(token AS BLOB)")
    host.back_up()
    report = site.drill(*WITH_MEDIUM, "--data", host.data, status=ExitStatus.FAILED)
    assert f"key {host.first_key} does not open" in report["gaps"]
    assert read_drills(host.data) == [of_key, drill]


def test_the_drill_of_a_jobs_backups_is_recorded(site, host):
    other = add_recovery_member(site.create_host("other"), site.folder / "second")
    site.target = site.folder / "job"
    site.target.mkdir()
    other.run_job()
    site.drill("--medium", "second", "--passphrase-file", "passphrase", "--data", other.data)
    assert [drill.member for drill in read_drills(other.data)] == [other.member.id.hex()]

    site.drill(*WITH_MEDIUM, "--data", other.data, status=ExitStatus.FAILED)
    assert "has the secret of no member in these backups" in site.messages


def test_a_medium_that_could_not_recover_the_backup_fails(site, host):
    medium = site.folder / "medium"
    shutil.copytree(medium, "old")
    with load_current_member(medium, read_documents(host), make_passphrase()) as member:
        offer = member.propose_sealing_key().offer
    change_domain(host, RenewSealingKey(offer))
    host.ship()
    host.back_up()
    site.drill("--medium", "old", "--passphrase-file", "passphrase", status=ExitStatus.REFUSED)
    assert "an older copy" in site.messages

    change_domain(host, AddDomainKey())
    with load_current_member(medium, read_documents(host), make_passphrase()):
        site.drill(*WITH_MEDIUM, status=ExitStatus.REFUSED)
    assert "older than the domain version that the recovery member has already seen" in site.messages

    change_domain(host, RemoveMember(host.member.id))
    host.ship()
    assert "has no member" in str(site.drill(*WITH_MEDIUM, status=ExitStatus.FAILED)["gaps"])


def test_wrong_options_are_refused_before_the_restore(site, host):
    site.drill(*WITH_MEDIUM, "--device", "hsm.toml", status=ExitStatus.USAGE)
    site.drill("--passphrase-file", "passphrase", status=ExitStatus.USAGE)
    site.drill("--medium", host.data, "--passphrase-file", "passphrase", status=ExitStatus.NOT_FOUND)
    (site.folder / "passphrase").write_text("six other words that dice have chosen")
    site.drill(*WITH_MEDIUM, status=ExitStatus.REFUSED)
    assert site.messages.startswith("keystead: the passphrase is wrong")
