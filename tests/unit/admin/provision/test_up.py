"""Options of ``keystead up`` are combined with the choices of the first start."""

import shlex
import shutil
import subprocess
from collections.abc import Callable
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from keystead.admin.provision.up import (
    _bind_identity_service_port,
    announce_new_previews,
    build_plan,
    check_root_secrets_exist,
    run_all_services,
)
from keystead.admin.provision.up_options import UpOptions
from keystead.backup.state import copy_mark
from keystead.bootstrap.supervisor.tls_servers import ensure_server_certificate
from keystead.cli.app import run_cli
from keystead.errors import ForbiddenError, OperatorError, UsageError
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.data_directory import REGIONS_DIRECTORY, DataDirectory, Installation
from keystead.host.listener import bind_listener
from keystead.host.plan import StartupPlan
from keystead.host.service_names import write_hsm_configuration
from keystead.primitives.certificates import read_subject_names
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate


def make_options(data: Path, **changed: Any) -> UpOptions:
    """Return the options of a command line that gives these values."""
    given = {f"--{name.replace('_', '-')}" for name in changed}
    return UpOptions(**{"data": data, "given": frozenset(given)} | changed)


def list_planned_regions(directory: DataDirectory, *asked: str) -> tuple[str, ...]:
    """Return the regions of a start with these options."""
    plan = build_plan(directory, make_options(directory.path, regions=asked), 3, 7600)
    assert StartupPlan.from_json(plan.to_json()) == plan
    return plan.regions


def make_initialized_directory(path: Path, region: str) -> DataDirectory:
    """Return a region's directory after a completed first start."""
    directory = DataDirectory(path)
    directory.prepare()
    directory.begin_initialization()
    directory.complete_initialization(Installation(account_id="123456789012", region=region, domain="ab" * 32))
    return directory


def test_the_first_start_uses_the_given_regions(tmp_path: Path) -> None:
    """Each region counts once, the first one first; there is a default."""
    assert list_planned_regions(DataDirectory(tmp_path)) == ("us-east-1",)
    asked = ("eu-west-1", "ap-south-1", "eu-west-1")
    assert list_planned_regions(DataDirectory(tmp_path), *asked) == ("eu-west-1", "ap-south-1")


@pytest.mark.parametrize("database", [None, "postgresql://keystead@localhost/keystead"])
def test_a_copy_warns_that_it_shares_a_postgresql_database(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], database: str | None
) -> None:
    """The warning ends when the copy has taken over, as it advises."""
    original = make_initialized_directory(tmp_path / "original", "eu-west-1")
    original.replace_installation_record(Installation("123456789012", "eu-west-1", "ab" * 32, repository=database))
    (original.path / "coordinator").mkdir()
    copy_mark.record_first_place(original.path / "coordinator")
    copy = DataDirectory(shutil.copytree(original.path, tmp_path / "copy"))

    def is_warned(directory: DataDirectory) -> bool:
        list_planned_regions(directory)
        return "take-over" in capsys.readouterr().err

    assert (is_warned(original), is_warned(copy)) == (False, database is not None)
    assert run_cli(["take-over", "--yes", "--data", str(copy.path)]) == 0
    assert not is_warned(copy)


def test_a_region_whose_directory_is_missing_is_neither_created_anew_nor_given_up(tmp_path: Path) -> None:
    directory = make_initialized_directory(tmp_path, "eu-west-1")
    make_initialized_directory(tmp_path / REGIONS_DIRECTORY / "us-east-1", "us-east-1")
    directory.remember_regions()
    (tmp_path / REGIONS_DIRECTORY).rename(tmp_path / "moved")
    for asked in ((), ("eu-west-1", "us-east-1")):
        with pytest.raises(OperatorError, match="region us-east-1 is missing") as refusal:
            list_planned_regions(directory, *asked)
    Path(refusal.value.next_step.partition("run: rm ")[2]).unlink()
    assert list_planned_regions(directory) == ("eu-west-1",)
    assert list_planned_regions(directory, "eu-west-1", "us-east-1") == ("eu-west-1", "us-east-1")


def test_later_starts_serve_existing_and_added_regions(tmp_path: Path) -> None:
    """Existing regions need not be named. To add one, name the first region as well."""
    directory = make_initialized_directory(tmp_path, "eu-west-1")
    make_initialized_directory(tmp_path / REGIONS_DIRECTORY / "us-east-1", "us-east-1")
    assert list_planned_regions(directory) == list_planned_regions(directory, "eu-west-1") == ("eu-west-1", "us-east-1")
    assert list_planned_regions(directory, "eu-west-1", "ap-south-1") == ("eu-west-1", "us-east-1", "ap-south-1")
    with pytest.raises(OperatorError, match="created for region eu-west-1"):
        list_planned_regions(directory, "ap-south-1")
    with pytest.raises(OperatorError, match="is not a region"):
        list_planned_regions(directory, "eu-west-1", "../elsewhere")


@pytest.mark.parametrize("name", ["eu-fips-1", "fips-eu-1"])
def test_a_new_region_cannot_have_a_name_that_aws_sdks_rewrite(tmp_path: Path, name: str) -> None:
    """AWS SDKs rewrite these. A region that has such a name already still starts."""
    with pytest.raises(OperatorError, match="AWS SDKs remove 'fips-'"):
        list_planned_regions(DataDirectory(tmp_path / "new"), name)
    assert list_planned_regions(make_initialized_directory(tmp_path / "old", name)) == (name,)


ONE, OTHER = (f"postgresql://keystead@db.example/{name}" for name in ("one", "other"))


def list_planned_databases(directory: DataDirectory, regions: tuple[str, ...], *urls: str) -> dict[str, str]:
    """Return the databases of the regions that a start with these options creates."""
    plan = build_plan(directory, make_options(directory.path, regions=regions, databases=urls), 3, 7600)
    return dict(plan.repositories)


def test_each_region_has_a_database_of_its_own(tmp_path: Path) -> None:
    """In the order in which regions are named. A later start names those of the first one, or none."""
    both = ("eu-west-1", "us-east-1")
    directory = DataDirectory(tmp_path)
    assert list_planned_databases(directory, (), ONE) == {"us-east-1": ONE}
    assert list_planned_databases(directory, both, ONE, OTHER) == {"eu-west-1": ONE, "us-east-1": OTHER}
    for urls in ((ONE,), (ONE, ONE)):
        with pytest.raises(OperatorError, match="each region needs its own database"):
            list_planned_databases(directory, both, *urls)
    with pytest.raises(OperatorError, match="more databases than regions"):
        list_planned_databases(directory, (), ONE, OTHER)
    make_initialized_directory(tmp_path, "eu-west-1").replace_installation_record(
        Installation(account_id="123456789012", region="eu-west-1", domain="ab" * 32, repository=ONE)
    )
    assert list_planned_databases(directory, ()) == list_planned_databases(directory, (), ONE) == {}
    assert list_planned_databases(directory, both, ONE, OTHER) == {"us-east-1": OTHER}
    with pytest.raises(OperatorError, match="each region needs its own database"):
        list_planned_databases(directory, both)
    with pytest.raises(OperatorError, match="the keys of eu-west-1 are not stored under the database URL"):
        list_planned_databases(directory, (), OTHER)


WILDCARD = x509.DNSName("*.example.com")
NAME = x509.DNSName("keys.example.com")
LOOPBACK = x509.IPAddress(ip_address("127.0.0.1"))
LOOPBACK_6 = x509.IPAddress(ip_address("::1"))
WILDCARD_ADDRESS = str(ip_address(0))


@pytest.mark.parametrize(
    ("host", "names", "endpoint"),
    [
        pytest.param("127.0.0.1", [NAME], "https://keys.example.com:7600", id="the name in the certificate"),
        pytest.param(
            WILDCARD_ADDRESS, [LOOPBACK, WILDCARD, NAME], "https://keys.example.com:7600", id="a name, no wildcard"
        ),
        pytest.param(
            WILDCARD_ADDRESS, [WILDCARD, LOOPBACK_6], "https://[::1]:7600", id="an address where there is no name"
        ),
        pytest.param("127.0.0.1", [NAME, LOOPBACK], "https://127.0.0.1:7600", id="where it listens, if that is in it"),
        pytest.param(
            "keys.example.com", [WILDCARD], "https://keys.example.com:7600", id="where it listens, by wildcard"
        ),
        pytest.param(
            WILDCARD_ADDRESS, [WILDCARD], "https://localhost:7600", id="this host, where it listens everywhere"
        ),
        pytest.param("::", [WILDCARD], "https://localhost:7600", id="likewise"),
    ],
)
def test_the_advertised_host_matches_the_certificate(
    tmp_path: Path, host: str, names: list[x509.GeneralName], endpoint: str
) -> None:
    """With TLS the URL has a name from the certificate, and never an unspecified address."""
    certificate, key = create_localhost_certificate(tmp_path, *names)
    chosen = make_options(tmp_path / "data", host=host, tls_cert=certificate, tls_key=key)
    assert build_plan(DataDirectory(tmp_path / "data"), chosen, 3, 7600).endpoint == endpoint


def make_mismatched_key(folder: Path) -> Path:
    """Return the key of another certificate."""
    folder.mkdir()
    return create_localhost_certificate(folder)[1]


UNUSABLE_FILE_CASES: dict[str, tuple[Callable[[Path], dict[str, Any]], str]] = {
    "a certificate that is none": (
        lambda folder: dict.fromkeys(("tls_cert", "tls_key"), create_localhost_certificate(folder)[1]),
        "they are not both PEM",
    ),
    "a key of another certificate": (
        lambda folder: {
            "tls_cert": create_localhost_certificate(folder)[0],
            "tls_key": make_mismatched_key(folder / "other"),
        },
        "the key belongs to another certificate",
    ),
    "a root of trust that is none": (
        lambda folder: {"attestation_roots": (create_localhost_certificate(folder)[1],)},
        "the roots of trust cannot be used",
    ),
    "key stores with a typo": (
        lambda folder: {"key_stores": write_key_stores_file(folder, "proxis = {}")},
        "unknown field `proxis`",
    ),
    "a proxy without a port": (
        lambda folder: {"key_stores": write_key_stores_file(folder, 'proxies = {"xks.example.org" = "10.0.0.7"}')},
        "is not an address of the form HOST:PORT",
    ),
    "authorities of proxies that are none": (
        lambda folder: {"key_stores": write_key_stores_file(folder, 'proxy_authorities = "key-stores.toml"')},
        "there are no certificates in key-stores.toml",
    ),
}


def write_key_stores_file(folder: Path, text: str) -> Path:
    """Return a configuration of key stores."""
    file = folder / "key-stores.toml"
    file.write_text(text)
    return file


@pytest.mark.parametrize(("given", "problem"), UNUSABLE_FILE_CASES.values(), ids=UNUSABLE_FILE_CASES.keys())
def test_a_file_that_no_service_could_use_is_rejected_immediately(
    tmp_path: Path, given: Callable[[Path], dict[str, Any]], problem: str
) -> None:
    """The error does not appear later, in the log of a role."""
    with pytest.raises(OperatorError, match=problem):
        build_plan(DataDirectory(tmp_path), make_options(tmp_path, **given(tmp_path)), 3, 7600)


def test_the_symlink_of_a_certificate_is_passed_on_unresolved(tmp_path: Path) -> None:
    """Roles get the path of the link, because its target may change when the certificate is renewed."""
    certificate, key = create_localhost_certificate(tmp_path)
    link = tmp_path / "live.pem"
    link.symlink_to(certificate)
    plan = build_plan(DataDirectory(tmp_path / "data"), make_options(tmp_path, tls_cert=link, tls_key=key), 3, 7600)
    assert plan.tls_cert == link
    assert StartupPlan.from_json(plan.to_json()) == plan


def test_a_restored_directory_without_root_secrets_is_not_started(tmp_path: Path) -> None:
    """One module with a root slot is enough."""
    directory = make_initialized_directory(tmp_path, "eu-west-1")
    plan = build_plan(directory, make_options(tmp_path), 3, 7600)
    (tmp_path / "module-2").mkdir()
    with pytest.raises(
        OperatorError, match="eu-west-1 cannot be decrypted, because every module's root secret"
    ) as refusal:
        check_root_secrets_exist(plan)
    assert f"keystead recovery begin --data {tmp_path}" in refusal.value.next_step
    (tmp_path / "module-2" / "root-slot-1").touch()
    check_root_secrets_exist(plan)


def test_an_expired_certificate_stops_only_the_first_start(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    certificate, key = create_localhost_certificate(tmp_path, x509.DNSName("localhost"), ends=1_600_000_000)
    directory, options = DataDirectory(tmp_path), make_options(tmp_path, tls_cert=certificate, tls_key=key)
    with pytest.raises(ForbiddenError, match="expired at"):
        build_plan(directory, options, 3, 7600)
    directory.complete_initialization(Installation("111122223333", "eu-central-1", "ab" * 32))
    build_plan(directory, options, 3, 7600)
    assert "expired at" in capfd.readouterr().err


def test_the_address_of_the_trial_image_gives_way_to_an_option(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts: list[str] = []
    monkeypatch.setattr("keystead.admin.provision.up.run_all_services", lambda options: hosts.append(options.host) or 0)
    monkeypatch.setenv("KEYSTEAD_LISTEN_ADDRESS", "127.0.0.2")
    for options in ((), ("--host", "::1")):
        assert run_cli(["up", "--data", str(tmp_path), *options]) == 0
    assert hosts == ["127.0.0.2", "::1"]


def test_a_missing_archive_stops_no_service(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Its disk may not be mounted yet. What can never be an archive is refused."""
    directory, place = DataDirectory(tmp_path), str(tmp_path / "archive")
    plan = build_plan(directory, make_options(tmp_path, audit_archives=(place, "syslog+tls://logs.example")), 3, 7600)
    assert plan.audit_archives == (place, "syslog+tls://logs.example")
    assert f"until there is a directory {place}" in capfd.readouterr().err
    with pytest.raises(OperatorError, match="neither an archive nor a log collector"):
        build_plan(directory, make_options(tmp_path, audit_archives=("https://logs.example",)), 3, 7600)


def write_device_files(folder: Path, number: int = 2) -> tuple[Path, ...]:
    """Return files that name hardware security modules."""
    for name in ("library.so", "pin"):
        (folder / name).write_text("")
    files = tuple(folder / f"{one}.toml" for one in range(number))
    for file in files:
        file.write_text(f'library = "library.so"\ntoken = "{file.stem}"\npin_file = "pin"\n')
    return files


def test_each_module_of_the_first_start_gets_its_device(tmp_path: Path) -> None:
    """There are as many modules as files. Later starts may name them again."""
    directory, files = DataDirectory(tmp_path / "data"), write_device_files(tmp_path, 3)
    plan = build_plan(directory, make_options(directory.path, devices=files), 3, 7600)
    assert (plan.modules, [one.token for one in plan.devices]) == (3, ["0", "1", "2"])
    assert StartupPlan.from_json(plan.to_json()).devices[0].pin_file == str(tmp_path / "pin")
    make_initialized_directory(directory.path, "us-east-1")
    write_hsm_configuration(directory.path / "module-1", plan.devices[0])
    assert build_plan(directory, make_options(directory.path, devices=files), 3, 7600).devices == plan.devices


def test_only_the_start_that_sets_up_a_preview_announces_it(tmp_path, capsys):
    directory, key_stores = DataDirectory(tmp_path / "data"), tmp_path / "key-stores.toml"
    announce_new_previews(directory, build_plan(directory, make_options(directory.path), 3, 7600))
    assert capsys.readouterr().err == ""

    key_stores.touch()
    regions, devices = ("us-east-1", "us-west-2"), write_device_files(tmp_path)
    options = make_options(directory.path, regions=regions, devices=devices, key_stores=key_stores)
    plan = build_plan(directory, options, 3, 7600)
    announce_new_previews(directory, plan)
    announced = [line.partition(" are a preview")[0] for line in capsys.readouterr().err.splitlines()]
    assert announced == ["keystead: HSMs", "keystead: key stores", "keystead: several regions"]

    make_initialized_directory(directory.path, "us-east-1")
    make_initialized_directory(directory.path / REGIONS_DIRECTORY / "us-west-2", "us-west-2")
    (directory.path / "keystores").mkdir()
    announce_new_previews(directory, plan)
    assert capsys.readouterr().err == ""


def test_devices_are_refused_where_modules_would_not_use_them(tmp_path: Path) -> None:
    """A single one would leave the domain keys in the memory of the other module."""
    directory = make_initialized_directory(tmp_path / "data", "us-east-1")
    with pytest.raises(UsageError, match="at least two security modules"):
        build_plan(directory, make_options(directory.path, devices=write_device_files(tmp_path, 1)), 3, 7600)
    with pytest.raises(ForbiddenError, match="without hardware security modules"):
        build_plan(directory, make_options(directory.path, devices=write_device_files(tmp_path)), 3, 7600)


def test_the_identity_port_follows_the_front_end_unless_it_is_taken() -> None:
    port = find_free_port()
    with bind_listener("127.0.0.1", port), _bind_identity_service_port("127.0.0.1", port - 90) as listener:
        assert listener.getsockname()[1] != port
    with _bind_identity_service_port("127.0.0.1", port - 90) as listener:
        assert listener.getsockname()[1] == port
    with _bind_identity_service_port("127.0.0.1", 65_535) as listener:
        assert listener.getsockname()[1] > 0


def test_other_hosts_are_not_served_without_tls(tmp_path: Path) -> None:
    # No data directory can be created below a file, so nothing listens even if the check is missing.
    (tmp_path / "file").touch()
    with pytest.raises(ForbiddenError, match="needs TLS"):
        run_all_services(make_options(tmp_path / "file" / "data", host="192.0.2.1"))


def test_a_name_that_the_existing_kmip_certificate_lacks_is_reported_with_a_remedy(tmp_path: Path, capsys) -> None:
    make_initialized_directory(tmp_path, "us-east-1")
    ensure_server_certificate(tmp_path / "kmip", ["old.example"])

    def start(name: str) -> str:
        kmip = TlsServerSettings(port=0, tls_names=(name,))
        with pytest.raises(OperatorError) as refusal:  # the other region ends the start before any service runs
            run_all_services(
                make_options(
                    tmp_path, port=0, regions=("eu-west-1",), kmip=kmip, given=frozenset({"--kmip", "--kmip-tls-name"})
                )
            )
        return f"{refusal.value.problem}; {refusal.value.next_step}"

    assert "created for region" in start("OLD.example")
    refusal = start("new.example")
    assert "--kmip-tls-name has no effect, because the existing certificate lacks new.example" in refusal
    subprocess.run(shlex.split(refusal.rpartition(": ")[2]), check=True)
    assert read_subject_names(ensure_server_certificate(tmp_path / "kmip", ["new.example"])) == ("new.example",)


CHOSEN_ID, CHOSEN_SECRET = "AKIAIOSFODNN7EXAMPLE", "a-secret:of-my-own"


@pytest.mark.parametrize(
    ("chosen", "is_development", "problem"),
    [
        (f"{CHOSEN_ID}:{CHOSEN_SECRET}", False, "for development only"),
        (f"{CHOSEN_ID}:a-secret", True, "is not an access key"),
        (f"{CHOSEN_ID}:{CHOSEN_SECRET}\n", True, "is not an access key"),
        (f"ASIAIOSFODNN7EXAMPLE:{CHOSEN_SECRET}", True, "is not an access key"),
        (CHOSEN_SECRET, True, "is not an access key"),
    ],
)
def test_an_unusable_access_key_is_refused_without_showing_it(tmp_path, monkeypatch, chosen, is_development, problem):
    monkeypatch.setenv("KEYSTEAD_DEV_ACCESS_KEY", chosen)
    (tmp_path / "file").touch()  # so that nothing starts even if the check is missing
    with pytest.raises(OperatorError, match=problem) as raised:
        run_all_services(make_options(tmp_path / "file" / "data", is_development=is_development))
    assert "a-secret" not in raised.value.problem + raised.value.next_step


def test_an_existing_installation_does_not_take_a_chosen_access_key(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("KEYSTEAD_DEV_ACCESS_KEY", f"{CHOSEN_ID}:{CHOSEN_SECRET}")
    make_initialized_directory(tmp_path, "us-east-1")
    with pytest.raises(ForbiddenError, match="has another access key"):
        run_all_services(make_options(tmp_path, port=0, regions=("eu-west-1",), is_development=True))


def test_a_name_that_the_generated_certificate_lacks_is_refused_except_in_a_restart(tmp_path: Path) -> None:
    make_initialized_directory(tmp_path, "us-east-1")
    ensure_server_certificate(tmp_path / "cryptography", ["old.example"])
    options = make_options(tmp_path, port=0, regions=("eu-west-1",), tls_names=("new.example",))
    with pytest.raises(UsageError, match=r"the existing certificate lacks new\.example"):
        run_all_services(options)
    (tmp_path / "keystead.toml").write_text('tls_names = ["new.example"]')
    with pytest.raises(ForbiddenError, match="created for region"):  # which ends the start before any service runs
        run_all_services(options)


def test_a_url_is_not_a_name_for_a_certificate(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match="not a host name"):
        build_plan(DataDirectory(tmp_path), make_options(tmp_path, tls_names=("https://keys.example",)), 0, 0)
