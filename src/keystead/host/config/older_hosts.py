"""Reads the settings of a host on which 0.12 or an earlier version has run last. It changes nothing."""

import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.errors import FormatError, OperatorError
from keystead.host import endpoint, listener
from keystead.host import service_names as names
from keystead.host.advice import format_command
from keystead.host.config import applied, older_files, production, toml_io
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.production import ProductionSettings
from keystead.host.config.service_table import SERVICES
from keystead.host.config.settings_file import SETTINGS_FILE
from keystead.host.data_directory import RUN_DIRECTORY, DataDirectory, read_region_installations
from keystead.host.small_files import read_certificate_file
from keystead.host.system import HostDisk
from keystead.primitives import presence

_OPTIONS_FILE: Final = RUN_DIRECTORY / "options"
"""Has the command line of the last ``keystead up``."""
_SETUP_FILE: Final = RUN_DIRECTORY / "setup.json"
_TARGET_UNITS: Final = (Path("/etc/systemd/system/keystead.target"), Path("/usr/lib/systemd/system/keystead.target"))
_ALL_ADDRESSES: Final = "0.0.0.0"  # noqa: S104 - of the metrics exporter in a container


class Loss(NamedTuple):
    """Something that the settings cannot say."""

    what: str
    next_step: str


class OlderHost[Settings: HostSettings](NamedTuple):
    """The settings of an older version, the files from which they were taken, and what they lack, by its file."""

    settings: Settings
    files: list[Path]
    losses: dict[Path, Loss]


class _SetupRecord(msgspec.Struct):
    operator_keys: tuple[str, ...] = ()
    disk_encryption: str = ""


def read_older_host(data: Path) -> OlderHost[Any]:
    """Read a data directory of any layout; raises OperatorError."""
    generated = applied.locate_settings(data).generated
    return read_up_directory(data) if generated == data / RUN_DIRECTORY else read_production_host(generated.parents[1])


def read_up_directory(data: Path) -> OlderHost[HostSettings]:
    """Return the settings of the last ``keystead up``, with the edits of its files as overrides."""
    installations = read_region_installations(data)
    current: dict[str, Any] = {}
    edits: dict[str, dict[str, Any]] = {}
    files, losses = [], {}
    for directory, installation in installations.items():
        prefix = f"{installation.region}/" if len(installations) > 1 else ""
        for file in sorted(presence.glob(directory / RUN_DIRECTORY, "*.toml")):
            if (service := SERVICES.get(file.stem.partition("-")[0])) is None:
                continue
            try:
                configuration = toml_io.load(file, service.schema)
            except OperatorError as error:
                losses[file] = Loss(error.problem, f"correct the file first, or put its edits into {SETTINGS_FILE}")
                continue
            files.append(file)
            edits[prefix + file.stem] = older_files.find_edits_under_up(configuration)
            current |= {file.stem: configuration} if directory == data else {}
            if any(map(older_files.find_edits_under_up, getattr(configuration, "regions", [])[1:])):
                step = f"afterwards, set regions under [overrides.{file.stem}] in {SETTINGS_FILE}"
                losses[file] = Loss(f"{file} has an edit in the table of a further region", step)
    words: list[str] = []
    with suppress(ValueError):
        words = shlex.split((HostDisk(data).read(str(_OPTIONS_FILE)) or b"").decode())
    if any(word.startswith("--weed=") and not word.startswith("--weed=/") for word in words):
        losses[data / _OPTIONS_FILE] = Loss(
            "the path of --weed is relative", "give that option again at the next start"
        )
    settings = older_files.add_edits(older_files.derive_up_settings(words, current), edits)
    first = installations[data]
    return OlderHost(replace(settings, region=first.region, account_id=first.account_id), files, losses)


def read_production_host(root: Path) -> OlderHost[ProductionSettings]:
    """Return the settings that generate a host's present files; raises OperatorError if one of them is invalid."""
    directory, state = (
        root / path.relative_to("/") for path in (production.CONFIGURATION_DIRECTORY, production.STATE_DIRECTORY)
    )
    current = _load_configurations(directory, state)
    front_end = current[names.FRONT_END_SERVICE]
    certificate_names = _read_certificate_names(root, front_end.tls_cert)
    is_generated = front_end.tls_cert == str(production.CERTIFICATE_FILE)
    settings = older_files.derive_production_settings(current, certificate_names if is_generated else ())

    usual_name = listener.choose_public_host_name(settings.host, certificate_names, "")
    known_as = endpoint.read_public_name(state) or usual_name
    is_chosen = known_as != usual_name and listener.is_name_covered(known_as, certificate_names)
    setup, installation = _read_setup_record(state), DataDirectory(state).read_installation()
    has_units = root != Path("/") or any(map(presence.exists, _TARGET_UNITS))
    settings = replace(
        settings,
        account_id=installation.account_id if installation else None,
        known_as=known_as,
        public_name=known_as if is_chosen else "",
        disk_encryption=setup.disk_encryption,
        operator_keys=tuple(map(Path, setup.operator_keys)),
        metrics_host=settings.metrics_host if has_units else _ALL_ADDRESSES,
        has_units=has_units,
    )
    if settings.kmip and settings.kmip.tls_cert is None:
        own_names = _read_certificate_names(root, current[names.KMIP_SERVICE].tls_cert)
        settings = replace(
            settings,
            kmip=replace(settings.kmip, tls_names=() if set(own_names) == set(certificate_names) else own_names),
        )
    settings = older_files.add_edits(settings, older_files.find_production_edits(settings, current))

    losses = {}
    for name, generated in production.build_configurations(settings).items():
        if getattr(generated, "tls_cert", None) and name in current and current[name].tls_cert is None:
            step = f"the next {format_command('host', 'apply')} turns it on, so prepare its clients for TLS"
            losses[directory / f"{name}.toml"] = Loss(
                f"the {name} service has no TLS, although the front end has", step
            )
    files = [file for name in current if presence.exists(file := directory / f"{name}.toml")]
    return OlderHost(settings, files, losses)


def load_file(file: Path) -> Any:  # noqa: ANN401 - of any service
    """Return the configuration in a service's file itself, not in its applied copy; None if there is no file."""
    return toml_io.load(file, SERVICES[file.stem.partition("-")[0]].schema) if presence.exists(file) else None


def _load_configurations(directory: Path, state: Path) -> dict[str, Any]:
    """After an earlier migration, its copy stands in for a file that is invalid, or that every host needs."""
    current = {}
    for name in production.list_configurable_services(state):
        file, copy = directory / f"{name}.toml", directory / applied.APPLIED_DIRECTORY / f"{name}.toml"
        try:
            found = load_file(file)
        except OperatorError:
            if (found := load_file(copy)) is None:
                raise
        if found is None and not SERVICES[name.partition("-")[0]].enabled_by:
            found = load_file(copy)
        if found is not None:
            current[name] = found
    return current


def _read_certificate_names(root: Path, certificate: str | None) -> tuple[str, ...]:
    from keystead.primitives.certificates import read_subject_names  # noqa: PLC0415 - slow to import

    with suppress(OSError, FormatError):
        return read_subject_names(read_certificate_file(root / certificate.lstrip("/"))) if certificate else ()
    return ()


def _read_setup_record(state: Path) -> _SetupRecord:
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(HostDisk(state).read(str(_SETUP_FILE)) or b"{}", type=_SetupRecord)
    return _SetupRecord()
