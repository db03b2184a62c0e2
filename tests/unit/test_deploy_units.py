"""The shipped systemd units give each role a user of its own and hold it tight."""

import re
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import Any

import msgspec
import pytest

from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.production import (
    DOMAIN_DIRECTORY_OWNERSHIP,
    KEY_REPOSITORY_OWNERSHIP,
    ProductionSettings,
    build_configurations,
    describe_state_directory,
)
from keystead.host.config.schema import (
    AuditConfiguration,
    AuthenticationConfiguration,
    CoordinatorConfiguration,
    CryptographyConfiguration,
    DatabaseConfiguration,
    DeviceConfiguration,
    EventsConfiguration,
    IdentityConfiguration,
    IssuerKeyFetcherConfiguration,
    KeyStoresConfiguration,
    KmipConfiguration,
    LinkConfiguration,
    MetricsConfiguration,
    StorageConfiguration,
)
from keystead.host.config.toml_io import load
from keystead.services.key_stores.proxy import MAX_CONCURRENT_REQUESTS_PER_HOST
from tests.programs import require_program
from tests.unit.shipped_units import ROOT, UNIT_DIRECTORY, parse

SERVER = UNIT_DIRECTORY / "keystead-database-server.service"
"""It runs Patroni and PostgreSQL, and no role."""
BACKUP_WRITER = UNIT_DIRECTORY / "keystead-backup.service"
SERVICES = sorted(set(UNIT_DIRECTORY.glob("*.service")) - {SERVER, BACKUP_WRITER})
SAMPLES = sorted((UNIT_DIRECTORY / "configuration").glob("*.toml"))
KINDS: dict[str, type[msgspec.Struct]] = {
    "module": ModuleConfiguration,
    "device": DeviceConfiguration,
    "coordinator": CoordinatorConfiguration,
    "authentication": AuthenticationConfiguration,
    "cryptography": CryptographyConfiguration,
    "storage": StorageConfiguration,
    "identity": IdentityConfiguration,
    "kmip": KmipConfiguration,
    "fetcher": IssuerKeyFetcherConfiguration,
    "keystores": KeyStoresConfiguration,
    "audit": AuditConfiguration,
    "events": EventsConfiguration,
    "link": LinkConfiguration,
    "database": DatabaseConfiguration,
    "metrics": MetricsConfiguration,
}
UNITS_WITH_NETWORK = [
    UNIT_DIRECTORY / f"keystead-{role}.service"
    for role in ("cryptography", "storage", "identity", "fetcher", "keystores", "audit", "link", "metrics", "device@")
] + [UNIT_DIRECTORY / "keystead-database.service", UNIT_DIRECTORY / "keystead-kmip.service"]
UNITS_WITHOUT_NETWORK = [path for path in SERVICES if path not in UNITS_WITH_NETWORK]
CLIENT_FACING_SERVICES = ("cryptography", "storage")
"""Roles that serve clients over the network."""

HARDENING = {
    "LimitCORE": ["0"],
    "LimitMEMLOCK": ["infinity"],
    "LockPersonality": ["yes"],
    "MemoryDenyWriteExecute": ["yes"],
    "MemorySwapMax": ["0"],
    "NoNewPrivileges": ["yes"],
    "PrivateDevices": ["yes"],
    "PrivateTmp": ["yes"],
    "ProcSubset": ["pid"],
    "ProtectClock": ["yes"],
    "ProtectControlGroups": ["yes"],
    "ProtectHome": ["yes"],
    "ProtectHostname": ["yes"],
    "ProtectKernelLogs": ["yes"],
    "ProtectKernelModules": ["yes"],
    "ProtectKernelTunables": ["yes"],
    "ProtectProc": ["invisible"],
    "ProtectSystem": ["strict"],
    "RemoveIPC": ["yes"],
    "RestrictNamespaces": ["yes"],
    "RestrictRealtime": ["yes"],
    "RestrictSUIDSGID": ["yes"],
    "Restart": ["always"],
    "StateDirectoryMode": ["0700"],
    "SystemCallArchitectures": ["native"],
    "SystemCallErrorNumber": ["EPERM"],
    "SystemCallFilter": [
        "@system-service memfd_secret",
        "~@privileged @resources @keyring",
        "sched_setattr setpriority",
    ],
    "Type": ["exec"],
    "UMask": ["0077"],
}


def get_service_name(path: Path) -> str:
    """Return the role that the unit's name promises."""
    return path.stem.removeprefix("keystead-").removesuffix("@")


def test_every_service_of_a_host_has_a_unit() -> None:
    """They are all there."""
    assert {get_service_name(path) for path in SERVICES} == set(KINDS)


@pytest.mark.parametrize("path", SERVICES, ids=get_service_name)
def test_a_unit_starts_its_service(path: Path) -> None:
    """A unit runs the role of its name, with that role's configuration, once the host's data is there."""
    role = get_service_name(path)
    name = f"{role}-%i" if "@" in path.name else role
    command = f"/opt/keystead/bin/keystead serve {role} --config /etc/keystead/{name}.toml"
    service = parse(path)["Service"]
    assert service["ExecStart"] == [command]
    assert not {key for key in service if key.startswith("Exec")} - {"ExecStart", "ExecStartPre"}
    # The database starts during keystead init, before the record is written.
    waits = any("[ -e /var/lib/keystead/installation.toml ] ||" in line for line in service.get("ExecStartPre", ()))
    assert waits == (role != "database")
    assert service["StateDirectory"] == [f"keystead/{name}"]


@pytest.mark.parametrize("path", SERVICES, ids=get_service_name)
def test_a_unit_is_hardened(path: Path) -> None:
    """Each hardening entry stands in each unit, once and with the one value."""
    service = parse(path)["Service"]
    assert {key: service.get(key) for key in HARDENING} == HARDENING
    capabilities = [
        "CAP_NET_BIND_SERVICE" if get_service_name(path) in {*CLIENT_FACING_SERVICES, "identity"} else ""
    ]  # for port 443
    assert service["AmbientCapabilities"] == service["CapabilityBoundingSet"] == capabilities


def test_the_database_server_is_hardened_like_a_service() -> None:
    """But Patroni reads the statistics of the host in /proc, and PostgreSQL has no secrets to keep out of swap."""
    service = parse(SERVER)["Service"]
    differing = {key for key, value in HARDENING.items() if service.get(key) != value}
    assert differing == {
        "LimitMEMLOCK",
        "MemoryDenyWriteExecute",
        "MemorySwapMax",
        "ProcSubset",
        "StateDirectoryMode",
        "SystemCallFilter",
    }
    assert (service["User"], service["CapabilityBoundingSet"]) == (["keystead-database"], [""])


@pytest.mark.parametrize("path", UNITS_WITHOUT_NETWORK, ids=get_service_name)
def test_only_services_that_need_a_network_have_one(path: Path) -> None:
    """All others have Unix sockets in an empty network namespace."""
    service = parse(path)["Service"]
    assert service["PrivateNetwork"] == ["yes"]
    assert service["RestrictAddressFamilies"] == ["AF_UNIX"]


@pytest.mark.parametrize("path", UNITS_WITH_NETWORK, ids=get_service_name)
def test_services_with_a_network_get_only_internet_sockets_in_addition(path: Path) -> None:
    """Clients, proxies and other hosts are reached by TCP; there is no raw, packet or netlink socket."""
    service = parse(path)["Service"]
    assert service["RestrictAddressFamilies"] == ["AF_UNIX AF_INET AF_INET6"]


def test_metrics_stay_on_their_host() -> None:
    """The kernel drops packets of the exporter from and to other hosts."""
    service = parse(UNIT_DIRECTORY / "keystead-metrics.service")["Service"]
    assert (service["IPAddressDeny"], service["IPAddressAllow"]) == (["any"], ["localhost"])


def test_no_two_services_share_a_user() -> None:
    """Each role has a user of its own, and it is never root."""
    users = [user for path in SERVICES for user in parse(path)["Service"]["User"]]
    assert sorted(users) == sorted(f"keystead-{get_service_name(path)}" for path in SERVICES)


def test_only_the_expected_services_write_outside_their_own_directory() -> None:
    """The public documents of the domain and the sealed records of the repository have two writers each.

    The threat model names those who are as powerful as the repository, and who only reads it.
    """
    writable = {get_service_name(path): parse(path)["Service"].get("ReadWritePaths") for path in SERVICES}
    assert {role: paths for role, paths in writable.items() if paths} == {
        "coordinator": ["/var/lib/keystead/domain /var/lib/keystead/repository"],
        "cryptography": ["/var/lib/keystead/repository"],
        "kmip": ["/var/lib/keystead/repository"],
        "link": ["/var/lib/keystead/domain"],
        "database": ["/var/lib/keystead/database-servers"],
        "module": ["-/run/keystead/audit"],
        "authentication": ["-/run/keystead/audit-authentication"],
    }


def test_the_threat_model_says_who_writes_the_repository() -> None:
    """As the units have it: who is in the group of its file, and has its folder among those to write."""
    section = (ROOT / "docs" / "threat-model.md").read_text().partition("### L9.")[2].partition("\n### ")[0]
    rows = re.findall(r"^\| (`[^|]+) \| (reads[a-z ]*)", section, re.MULTILINE)
    stated = {role: rights.strip() for roles, rights in rows for role in re.findall("`([a-z]+)`", roles)}
    found = {}
    for path in SERVICES:
        service = parse(path)["Service"]
        if "keystead-to-repository" in " ".join(service.get("SupplementaryGroups", [])):
            writes = "/var/lib/keystead/repository" in " ".join(service.get("ReadWritePaths", []))
            found[get_service_name(path)] = "reads and writes" if writes else "reads"
    assert found == stated


def test_the_groups_admit_exactly_the_services_that_may_connect() -> None:
    """A socket's group has as members its owner and the roles that have business with it."""
    members: dict[str, set[str]] = defaultdict(set)
    for path in SERVICES:
        service = parse(path)["Service"]
        for group in service["Group"] + " ".join(service.get("SupplementaryGroups", [])).split():
            members[group].add(get_service_name(path))
    assert members == {
        "keystead-to-module": {
            "module",
            "coordinator",
            "authentication",
            *CLIENT_FACING_SERVICES,
            "kmip",
            "link",
            "metrics",
        },
        "keystead-to-device": {"device", "module"},
        "keystead-to-coordinator": {"coordinator", "link", "metrics"},
        "keystead-to-authentication": {
            "authentication",
            *CLIENT_FACING_SERVICES,
            "identity",
            "kmip",
            "keystores",
            "link",
            "metrics",
        },
        "keystead-to-keystores": {"keystores", "cryptography", "storage", "link", "metrics"},
        "keystead-to-audit": {"audit", "events"},
        "keystead-to-identities": {"audit"},
        "keystead-to-events": {"events", "cryptography", "link", "metrics"},
        "keystead-to-fetcher": {"fetcher", "authentication", "metrics"},
        "keystead-to-link": {
            "link",
            "coordinator",
            "authentication",
            *CLIENT_FACING_SERVICES,
            "identity",
            "kmip",
            "metrics",
            "database",
        },
        "keystead-to-domain": {"coordinator", "link"},
        "keystead-to-repository": {"coordinator", "cryptography", "storage", "kmip"},
        "keystead-audit": {"audit", "metrics"},
        "keystead-cryptography": {"cryptography", "metrics"},
        "keystead-storage": {"storage", "metrics"},
        "keystead-identity": {"identity", "metrics"},
        "keystead-archive": {"audit"},
        "keystead-kmip": {"kmip", "metrics"},
        "keystead-metrics": {"metrics"},
    }


def test_every_user_and_group_is_declared() -> None:
    """The sysusers file makes each user and group that a unit names, as system users without a shell."""
    lines = (UNIT_DIRECTORY / "keystead.sysusers.conf").read_text(encoding="ascii").splitlines()
    entries = [line.split(maxsplit=3) for line in lines if line and not line.startswith("#")]
    declared = {name for _kind, name, *_rest in entries}
    services = [parse(path)["Service"] for path in SERVICES]
    named = {name for service in services for key in ("User", "Group") for name in service[key]}
    named |= {name for service in services for name in " ".join(service.get("SupplementaryGroups", [])).split()}
    assert named == declared
    assert [name for _kind, name, identity, *_rest in entries if identity != "-"] == ["keystead-archive"]


def load_sample(path: Path) -> tuple[str, dict[str, Any]]:
    """Return the role that a sample configuration is for, with all that the role would read in it."""
    role = path.stem.partition("-")[0]
    return role, msgspec.structs.asdict(load(path, KINDS[role]))


@pytest.mark.parametrize("path", SAMPLES, ids=lambda path: path.stem)
def test_a_sample_configuration_uses_only_paths_that_its_unit_allows(path: Path) -> None:
    """It can be read by its role, and names files of its own state folder and of those that are shared alone."""
    role, fields = load_sample(path)
    own = f"/var/lib/keystead/{path.stem}"
    shared = {"domain_directory": "/var/lib/keystead/domain", "repository": "/var/lib/keystead/repository"}
    for name in ("directory", "operator_key", "signing_key", "pin", "domain_directory", "repository"):
        if name in fields:
            place = Path(str(fields[name]))
            assert place.is_relative_to(shared.get(name, own)), name
    if "listen" in fields:
        assert fields["listen"] == f"unix:/run/keystead/{path.stem}/socket"
    assert fields["group_may_connect"] is True
    unit = UNIT_DIRECTORY / f"keystead-{re.sub('-[0-9]$', '@', path.stem)}.service"
    (runtime,) = parse(unit)["Service"]["RuntimeDirectory"]
    assert fields["monitoring"] == f"unix:/run/{runtime.replace('%i', path.stem[-1])}/monitoring"
    assert fields.get("strict", True) is True, role
    if role == "module":
        assert fields["keeper"] == f"unix:/run/keystead/{path.stem}/keeper"


def test_init_writes_what_the_samples_show() -> None:
    """``keystead init`` leaves out what few hosts have, such as the storage service, the archiver and devices."""
    choices = ProductionSettings(
        domain="DOMAIN", region="REGION", modules=dict.fromkeys(("module-1", "module-2"), False), name="host-a"
    )
    shown = {path.stem: load(path, KINDS[path.stem.partition("-")[0]]) for path in SAMPLES}
    for rare in ("storage", "identity", "kmip", "fetcher", "keystores", "audit", "events", "device-1", "database"):
        del shown[rare]
    assert build_configurations(choices) == shown


def test_init_gives_files_to_the_users_of_the_units() -> None:
    """Otherwise systemd would change the owner of everything, and the group of the domain's documents is shared."""
    for path in SERVICES:
        folder = describe_state_directory(
            get_service_name(path) if "@" not in path.name else f"{get_service_name(path)}-1"
        )
        service = parse(path)["Service"]
        group = "keystead-to-link" if folder.user == "keystead-database" else folder.group  # only the link connects
        assert ([folder.user], [group]) == (service["User"], service["Group"])
    tmpfiles = [
        line.split() for line in (UNIT_DIRECTORY / "keystead.tmpfiles.conf").read_text().splitlines() if line[0] == "d"
    ]
    for folder in (DOMAIN_DIRECTORY_OWNERSHIP, KEY_REPOSITORY_OWNERSHIP):
        assert ["d", str(folder.path), f"0{folder.mode:o}", folder.user, folder.group, "-"] in tmpfiles


def test_systemd_understands_the_units(tmp_path: Path) -> None:
    """It has no complaint about any line. The program stands for one that is not installed here."""
    for path in [*SERVICES, SERVER, UNIT_DIRECTORY / "keystead.target"]:
        text = path.read_text().replace("/opt/keystead/bin/keystead", "/bin/true")
        (tmp_path / path.name).write_text(text)
    command = [
        require_program("systemd-analyze", "systemd"),
        "verify",
        "--man=no",
        *sorted(map(str, tmp_path.iterdir())),
    ]
    verified = subprocess.run(command, capture_output=True, text=True, check=False)
    complaints = [line for line in verified.stderr.splitlines() if "keystead" in line]
    assert (complaints, verified.returncode) == ([], 0)


def test_every_address_in_a_sample_configuration_has_a_listener() -> None:
    """Who is to be connected to listens there; there is a configuration for each unit that the target starts."""
    roles, configurations = zip(*map(load_sample, SAMPLES), strict=True)
    assert set(roles) == {get_service_name(path) for path in SERVICES}
    listening = {fields["listen"] for fields in configurations if "listen" in fields}
    for fields in configurations:
        addresses = [*fields.get("modules", ()), *filter(None, [fields.get("authentication")])]
        addresses += fields.get("offers", {}).values()
        assert set(addresses) <= listening


def test_the_exporter_reads_every_process() -> None:
    """But for those that not every host has."""
    roles, configurations = zip(*map(load_sample, SAMPLES), strict=True)
    addresses = {fields["monitoring"] for fields in configurations}
    (exporter,) = [fields for role, fields in zip(roles, configurations, strict=True) if role == "metrics"]
    rare = ("archiver", "events", "storage", "identity", "kmip", "fetcher", "keystores", "device-1", "database")
    unread = {f"unix:/run/keystead/{folder}/monitoring" for folder in rare}
    assert addresses == {*exporter["processes"].values(), *unread}


def test_the_target_starts_every_unit() -> None:
    """Starting the target starts each role; every role stops with it."""
    wanted = " ".join(parse(UNIT_DIRECTORY / "keystead.target")["Unit"]["Wants"]).split()
    assert {re.sub(r"@[0-9]+", "@", name) for name in wanted} == {path.name for path in (*SERVICES, SERVER)}
    for path in (*SERVICES, SERVER):
        unit = parse(path)
        assert unit["Unit"]["PartOf"] == unit["Install"]["WantedBy"] == ["keystead.target"]


def test_the_key_store_service_may_have_its_threads() -> None:
    """Of many hosts of proxies, each under load: one thread too many, and no key store is served."""
    (most,) = parse(UNIT_DIRECTORY / "keystead-keystores.service")["Service"]["TasksMax"]
    assert int(most) >= 16 * MAX_CONCURRENT_REQUESTS_PER_HOST


def test_the_backup_writer_has_no_network_and_writes_only_its_two_directories() -> None:
    service = parse(BACKUP_WRITER)["Service"]
    assert (service["PrivateNetwork"], service["RestrictAddressFamilies"]) == (["yes"], ["AF_UNIX"])
    assert service["ProtectSystem"] == ["strict"]
    assert [Path(path).name for path in " ".join(service["ReadWritePaths"]).split()] == [
        "backup-writer",
        "full-backups",
    ]


def test_the_backup_writer_has_the_priority_of_the_services() -> None:
    """The coordinator waits only a minute for it to start, also on an overloaded host."""
    assert not {"Nice", "CPUSchedulingPolicy", "CPUWeight"} & set(parse(BACKUP_WRITER)["Service"])


@pytest.mark.parametrize(("program", "is_kept"), [("postgres", True), ("keystead", False)])
def test_the_database_lock_file_is_removed_unless_postgresql_has_its_process_id(tmp_path, program, is_kept):
    (preparation,) = re.findall(r"ExecStart=/bin/sh -c '(.*) exec ", SERVER.read_text(), re.DOTALL)
    lock = tmp_path / "postgresql/postmaster.pid"
    lock.parent.mkdir()
    (tmp_path / "patroni.yml").touch()
    taking_the_id = f"printf {program} > /proc/$$/comm; printf '%s\\n' $$ directory > {lock}; "
    subprocess.run(["/bin/sh", "-c", taking_the_id + preparation.replace("$$", "$")], cwd=tmp_path, check=True)
    assert lock.exists() == is_kept
