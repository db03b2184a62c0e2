"""A production host says what it lacks and which options it did not follow, and the advised commands work."""

import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from keystead.admin.common.systemd_units import find_last_error
from keystead.admin.provision.setup import root_key
from keystead.admin.status.readiness import find_missing_items
from keystead.cli.app import run_cli
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import Permission
from keystead.host import volumes
from keystead.host.config import production
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import RootCredentials, build_client_environment, read_endpoint_file, write_credentials
from keystead.host.listener import load_tls_context
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.acceptance.production_hosts import ProductionHost
from tests.simulators.parties import Parties, make_person, make_quorum_rule
from tests.unit.admin.provision.host_files import read_all, read_configurations

pytestmark = pytest.mark.slow

ADA = make_person("ada")
ADA_KEY = ADA.key.dump()
IDENTITY = make_person("identity", Permission.IDENTIFY)
PUBLIC = "--host 0.0.0.0 --port 443 --tls-name keys.example"
STORAGE = "--object-store https://s3.example --object-store-credentials access-key"
Capture = pytest.CaptureFixture[str]


class Host:
    """A host below a directory. Its data is complete, so ``keystead init`` starts no process."""

    def __init__(self, name: str = "host") -> None:
        self.root = ProductionHost(Path(name).absolute()).root
        self.state = self.root / "var/lib/keystead"
        self.incoming = self.state / production.INSTALL_STAGING_DIRECTORY
        directory = DataDirectory(self.incoming)
        directory.prepare()
        directory.begin_initialization()
        parties = Parties([ADA, IDENTITY], ["module-1", "module-2"], QuorumRules(make_quorum_rule(1, ADA)))
        publish_genesis_document(HostDisk(self.incoming / "domain", public=True), parties.genesis)
        HostDisk(self.incoming / "cryptography").write("operator_key", b"")
        HostDisk(self.incoming / "operator").write("operator_key", ADA_KEY)
        directory.complete_initialization(Installation("123456789012", "eu-central-1", parties.state.domain.hex()))

    def run(self, command: str) -> int:
        return run_cli([*shlex.split(command), "--root", str(self.root)])

    def init(self, options: str = "") -> Host:
        if "--object-store" in options and self.incoming.exists():
            HostDisk(self.incoming / "storage").write("operator_key", ADA_KEY)
        assert self.run(f"init --operator-key ada {options}") == 0
        return self

    def list_missing(self) -> dict[str, str]:
        items = find_missing_items(self.state, read_endpoint_file(self.state), has_proved_backup=True)
        return {item.code.removeprefix("production-"): item.next_step for item in items}


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(volumes, "list_unencrypted", lambda data: [str(data)])
    Path("access-key").write_text("id\nsecret\n")


def run_advised(advice: str, **values: str) -> int:
    command = advice[advice.rindex("keystead host ") :]
    return run_cli([values.get(word.replace("-", "_"), word) for word in shlex.split(command)[1:]])


@pytest.mark.parametrize("services", ["", f"--identity {STORAGE}"])
def test_tls_added_later_gives_the_same_host(services: str) -> None:
    later, at_once = Host("later").init(services), Host("at-once").init(f"{services} {PUBLIC}")
    assert later.run(f"host endpoint {PUBLIC}") == 0
    assert read_configurations(later.root) == read_configurations(at_once.root)
    for configuration in read_configurations(later.root).values():
        if "tls_cert" in configuration:
            load_tls_context(*(f"{later.root}{configuration[name]}" for name in ("tls_cert", "tls_key")))
    environment = build_client_environment(later.state)
    assert environment["AWS_ENDPOINT_URL_KMS"] == "https://keys.example:443"
    assert environment["AWS_CA_BUNDLE"] == str(later.root / "etc/keystead/trust.pem")


def test_every_service_that_moves_to_another_address_is_named(capsys: Capture) -> None:
    host = Host().init("--identity")
    assert host.run(f"host endpoint {PUBLIC}") == 0
    assert "the identity service is set to listen on 0.0.0.0" in capsys.readouterr().err


def test_a_new_address_is_announced_for_the_clients(capsys: Capture) -> None:
    host = Host().init(PUBLIC)
    assert host.run("host endpoint --port 8443") == 0
    assert "replace https://keys.example:443 in their AWS profiles" in capsys.readouterr().err


def test_init_names_the_identity_service_that_it_keeps(capsys: Capture) -> None:
    host = Host()
    HostDisk(host.incoming / "identity").write("operator_key", IDENTITY.key.dump())
    host.init(PUBLIC)
    assert "the identity service will listen on 0.0.0.0" in capsys.readouterr().err


@pytest.mark.parametrize("is_same_domain", [True, False])
def test_other_data_is_not_mixed_with_that_of_a_complete_host(capsys: Capture, *, is_same_domain: bool) -> None:
    """An operator who cleared the way file by file would lose the host's root secrets."""
    host = Host()
    restored = Path(shutil.copytree(host.incoming, "restored"))
    if not is_same_domain:
        DataDirectory(restored).replace_installation_record(Installation("123456789012", "eu-central-1", "ab" * 32))
    host.init()
    restored.rename(host.incoming)
    HostDisk(host.incoming / "module-1").write("root-slot-1", b"of other keys")
    before = read_all(host.root)
    assert host.run("init --operator-key other") == ExitStatus.REFUSED
    assert "this host already has keys" in capsys.readouterr().err
    assert read_all(host.root) == before


@pytest.mark.parametrize(
    "arguments",
    ["missing.backup", "--from target --recovery-key missing.key", "--from target", "x.backup --changes-from target"],
)
def test_init_creates_no_empty_domain_after_a_failed_restore(capsys, arguments):
    host = ProductionHost(Path("host").absolute())
    assert run_cli(["restore", *arguments.split(), "--data", str(host.state / "incoming")]) != 0
    assert run_cli(["init", "--operator-key", "ada", "--root", str(host.root)]) == ExitStatus.REFUSED
    assert "a new domain without your keys" in capsys.readouterr().err
    assert not Path("ada").exists()


def test_a_dry_run_or_a_restore_on_an_installed_host_leaves_no_marker():
    host = Host().init()
    before = read_all(Path())
    for data in ("new/var/lib/keystead/incoming --dry-run", host.incoming.parent, host.incoming):
        assert run_cli(shlex.split(f"restore missing.backup --data {data}")) != 0
    assert read_all(Path()) == before


def test_a_damaged_recovery_key_is_not_replaced_by_a_new_one(capsys):
    assert run_cli(["backup", "drill", "--from", ".", "--recovery-key", "access-key"]) == ExitStatus.REFUSED
    assert "use another copy of the recovery key" in capsys.readouterr().err


def test_the_error_of_a_service_is_shown_without_the_lines_around_it():
    error = "keystead: strict = true requires protections; enable them"
    log = ["keystead: an older error", error, "  to read it: keystead help", "Failed to configure loopback"]
    assert find_last_error(log) == error
    assert find_last_error(["Traceback", "  import x", "ImportError: x"]) == "import x ImportError: x"


def test_the_placeholder_declares_no_encryption() -> None:
    host = Host().init()
    assert run_advised(host.list_missing()["disk-encryption"]) == ExitStatus.USAGE
    assert "disk-encryption" in host.list_missing()


@pytest.mark.parametrize(
    ("commands", "message"),
    [
        (["cores 3", "cores 3"], "nothing was changed"),
        (["cores 3", "cores"], "cores: 3 -> 0"),
        (["declare-encryption --withdraw"], "no disk encryption is declared, as before"),
    ],
)
def test_a_command_says_if_it_changes_nothing_or_removes_a_limit(
    commands: list[str], message: str, capsys: Capture
) -> None:
    host = Host().init()
    for command in commands:
        assert message not in capsys.readouterr().out
        assert host.run(f"host {command}") == 0
    assert message in capsys.readouterr().out


def test_a_certificate_is_replaced_only_for_other_names() -> None:
    host = Host().init(PUBLIC)
    before = read_all(host.root / "etc")
    assert host.run(f"host endpoint {PUBLIC}") == 0
    assert read_all(host.root / "etc") == before
    assert host.run("host endpoint --tls-name other.example --replace-authority") == 0
    assert read_endpoint_file(host.state).url == "https://other.example:443"


@pytest.mark.parametrize(
    "options",
    [
        "--host 0.0.0.0",
        "--host ''",
        "--port 7690",
        "--tls-name https://keys.example",
        "--tls-cert /missing.pem --tls-key /missing.key",
        "--tls-cert /missing.pem",
        "--identity-tls-key /missing.key",
    ],
)
def test_an_endpoint_that_would_not_work_changes_nothing(options: str) -> None:
    host = Host().init("--identity")
    before = read_all(host.root)
    assert host.run(f"host endpoint {options}") != 0
    assert read_all(host.root) == before


def test_a_repeated_init_changes_nothing_and_names_each_difference(capsys: Capture) -> None:
    host = Host().init("--port 8443 --cores 3")
    assert host.run("host endpoint --port 9443") == 0
    before = read_all(host.root)
    capsys.readouterr()
    host.init(f"--port 8443 --cores 3 --events --no-strict --kmip --kmip-port 1 --modules 3 {STORAGE} --json")
    printed = capsys.readouterr()
    assert re.search(r"port is 9443 in \S+/keystead.toml, and not 8443", printed.err)
    assert set(json.loads(printed.out)["unapplied_options"]) == {
        *("--port", "--events", "--strict", "--kmip", "--kmip-port", "--modules"),
        *("--object-store", "--object-store-credentials"),
    }
    assert {path: content for path, content in read_all(host.root).items() if "incoming" not in path.parts} == before


def test_init_begins_with_a_given_file_whose_comments_stay() -> None:
    Path("ours.toml").write_text("# ours\nport = 443\ncores = 3\nrotation_age = 86400\n")
    host = Host().init("--settings ours.toml --cores 4")
    assert "# ours\nport = 443\ncores = 4\n" in (host.root / "etc/keystead/keystead.toml").read_text()
    assert read_configurations(host.root)["coordinator"]["rotation_age"] == 86400


def test_init_keeps_the_values_of_a_file_that_the_host_has(capsys: Capture) -> None:
    host = Host()
    files = HostDisk(host.root / "etc/keystead")
    files.write("keystead.toml", b'port = 443\nkey_stores = "/etc/keystead/key-stores.toml"\n')
    files.write("key-stores.toml", b"")
    found = read_configurations(host.init("--port 8443 --cores 3").root)["cryptography"]
    assert (found["port"], found["cores"]) == (443, 3)
    assert files.read("keystores.pub")
    assert "--port was not applied" in capsys.readouterr().err


def test_options_that_existing_data_cannot_follow_are_named(capsys: Capture) -> None:
    Host().init("--modules 5 --port 443")
    assert re.findall(r"(\S+) was not applied", capsys.readouterr().err) == ["--modules"]


def test_a_trial_keeps_its_events_and_roles(capsys: Capture) -> None:
    host = Host()
    HostDisk(host.incoming / "identity").write("operator_key", IDENTITY.key.dump())
    HostDisk(host.incoming / "events").write("index", b"")
    HostDisk(host.incoming / "kmip").write("operator_key", b"")
    assert {"identity", "events"} <= read_configurations(host.init().root).keys()
    assert "keystead host add-service kmip" in capsys.readouterr().err


def test_an_audit_archive_counts_only_if_it_outlasts_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """The modules delete the files that an archive has, so one in memory even loses records at a restart."""
    host = Host().init("--audit-archive /archive")
    assert f"mount that at {host.root / 'archive'}" in host.list_missing()["archive-on-host"]
    with_bucket = Host("other").init("--audit-archive /archive --audit-archive s3://trails")
    assert "archive-on-host" not in with_bucket.list_missing()
    monkeypatch.setattr(volumes, "is_lost_with", lambda *_: False)  # another disk is mounted there
    assert "archive-on-host" not in host.list_missing()


def test_each_thing_that_a_host_lacks_goes_away_with_its_command(
    capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volumes, "is_lost_with", lambda *_: False)  # the archive is on another disk
    host = Host().init()
    assert "a copy of the disk can yield" in capsys.readouterr().err
    missing = host.list_missing()
    assert list(missing) == ["tls", "disk-encryption", "audit-archive", "operator-key"]
    digest = hashlib.sha256(Path("ada").read_bytes()).hexdigest()
    for name, advice in missing.items():
        values = {"NAME": "keys.example", "DIRECTORY_OR_URL": "/archive", "DIGEST": digest, "DESCRIPTION": "EBS"}
        assert run_advised(advice, **values) == 0
        assert name not in host.list_missing()
    assert (host.root / "archive").is_dir()
    assert host.run("host declare-encryption --withdraw") == 0
    assert list(host.list_missing()) == ["disk-encryption"]


def test_the_root_access_key_must_leave_an_unencrypted_disk_too(monkeypatch: pytest.MonkeyPatch) -> None:
    host = Host()
    write_credentials(host.incoming, RootCredentials("AKIAIOSFODNN7EXAMPLE", "the secret of the root user"))
    root_key.mark_as_new(host.incoming)
    assert "root-access-key" not in host.init().list_missing(), "the data is no better protected"
    monkeypatch.setattr(volumes, "is_outside_encryption", lambda *_: True)
    advice = host.list_missing()["root-access-key"]
    subprocess.run(shlex.split(advice.partition("run: ")[2]), check=True)
    assert "root-access-key" not in host.list_missing()


def test_a_user_who_may_not_look_beside_the_operator_key_still_gets_a_status(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("closed/keys").mkdir(parents=True)
    host = Host()
    assert host.run("init --operator-key closed/keys/ada") == 0
    closed, stat = Path("closed").absolute(), Path.stat

    def stat_unless_closed(path: Path, **options: bool) -> os.stat_result:
        if closed in path.parents:  # permissions would not stop root
            raise PermissionError(path)
        return stat(path, **options)

    monkeypatch.setattr(Path, "stat", stat_unless_closed)
    assert "root-access-key" not in host.list_missing()


def test_an_operator_key_is_deleted_only_if_its_copy_is_good(capsys: Capture) -> None:
    host = Host().init()
    key = Path("ada").read_bytes()
    HostDisk(host.state / "identity").write("operator_key", IDENTITY.key.dump())
    Path("link").symlink_to("ada")
    for path, copy in (
        (Path("ada"), key[:-1]),
        (Path("link"), key),
        (Path("access-key"), Path("access-key").read_bytes()),
        (host.state / "identity/operator_key", (host.state / "identity/operator_key").read_bytes()),
    ):
        command = f"host remove-operator-key {path} --copy-sha256 {hashlib.sha256(copy).hexdigest()}"
        assert host.run(command) == ExitStatus.REFUSED
        assert path.exists()
    os.link("ada", "copy")
    assert (
        host.run(f"host remove-operator-key ada --copy-sha256 {hashlib.sha256(key).hexdigest()}") == ExitStatus.WAITING
    )
    assert not Path("ada").exists()
    assert Path("copy").read_bytes() == key
    assert "the key is still on this host" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["init --operator-key ada", "host endpoint", "host add-service events"])
def test_a_host_without_its_volume_is_not_taken_for_a_new_one(command: str, capsys: Capture) -> None:
    host = Host().init()
    shutil.rmtree(host.state)
    (host.state / "module-1").mkdir(parents=True)
    assert host.run(command) == ExitStatus.NOT_FOUND
    assert "may be locked or not mounted" in capsys.readouterr().err
    assert not read_all(host.state)
