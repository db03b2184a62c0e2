"""The settings of ``keystead up`` in a backup, and the ``keystead.toml`` that a restore makes of them."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.backup.settings import old_formats, shared
from keystead.backup.settings.shared import SettingPath
from keystead.errors import OperatorError
from keystead.host.config import settings_file
from keystead.host.config.host_settings import HostSettings
from keystead.host.data_directory import REGIONS_DIRECTORY, DataDirectory, find_main_data_directory
from keystead.host.small_files import read_small_file
from keystead.host.system import HostDisk

SUPERVISED_SETTINGS_FILE: Final = "up-settings.json"
"""In a backup, and in the directory that is restored from it."""
_TLS_DIRECTORY: Final = "restored-tls"
_TLS_PAIRS: Final = (("tls_cert", "tls_key"), ("kmip.tls_cert", "kmip.tls_key"))


class SupervisedSettings(msgspec.Struct, frozen=True):
    """See ``spec/installation-settings.md``."""

    chosen: dict[str, Any] | None = None
    """The shared part of ``keystead.toml``; None up to version 0.12."""
    not_chosen: tuple[str, ...] = ()
    """The names of the other settings."""
    files: dict[str, bytes] = {}
    """The content of the operator's certificates and their keys, by setting."""
    options: str = ""
    """This and the following members are those of version 0.12, and written for it. Ends with 0.14."""
    edits: dict[str, dict[str, Any]] = {}
    left_out: dict[str, list[str]] = {}


def collect_settings(applied: HostSettings) -> SupervisedSettings:
    """Return the part of the applied settings that goes into a backup."""
    choices = shared.list_choices(applied)
    # A rehearsal must alarm nobody.
    values = shared.drop_webhooks(shared.select_shared(choices).shared)
    by_name = {".".join(path): value for path, value in choices.items()}
    files: dict[str, bytes] = {}
    for pair in _TLS_PAIRS:
        with suppress(KeyError, OSError, OperatorError):  # one is of no use without the other, and both are named
            files |= {name: read_small_file(Path(by_name[name])) for name in pair}
    others = [name for name in (".".join(path) for path in choices if path not in values) if name not in files]
    return SupervisedSettings(
        shared.nest_values(values), tuple(others), files, *old_formats.describe_for_last_release(values)
    )


def _read_file(directory: Path) -> SupervisedSettings | None:
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(HostDisk(directory).read(SUPERVISED_SETTINGS_FILE) or b"", type=SupervisedSettings)
    return None


def _read_values(data: Path, settings: SupervisedSettings) -> tuple[dict[SettingPath, Any], list[str]]:
    """Return the settings that a restored directory may take, and the names of the others."""
    values, others = shared.flatten_values(settings.chosen or {}), [*settings.not_chosen]
    if settings.chosen is None:
        values = old_formats.convert_options(settings.options)
        for region in ("", *DataDirectory(data).list_additional_regions()):
            own = (_read_file(data / REGIONS_DIRECTORY / region) or SupervisedSettings()) if region else settings
            prefix = region and f"{region}/"
            values |= old_formats.convert_edits(own.edits, prefix)
            others += [f"overrides.{prefix}{name}.{field}" for name in own.left_out for field in own.left_out[name]]
    taken, refused = shared.select_shared(values)
    others += map(".".join, refused)
    if "tls_cert" in others and taken.pop(("host",), None):  # only loopback may be without TLS
        others.append("host")
    if "tls_cert" in others:
        taken.pop(("public_name",), None)
    return shared.drop_webhooks(taken), others


def _is_held(path: SettingPath) -> bool:
    """Whether a setting names a place outside the host, to which a rehearsal must not write."""
    return path in {("audit_archives",), ("object_store",)}


def write_restored_file(directory: Path, data: Path | None = None) -> None:
    """Give a restored directory, which will become ``data``, the original's settings apart from the held ones.

    Raises OSError.
    """
    settings = _read_file(directory)
    if settings is None:
        return
    values = {path: value for path, value in _read_values(directory, settings)[0].items() if not _is_held(path)}
    for pair in _TLS_PAIRS:
        if settings.files.keys() >= {*pair}:
            values.pop((*pair[0].split(".")[:-1], "tls_names"), None)
            for name in pair:
                HostDisk(directory / _TLS_DIRECTORY).write(f"{name}.pem", settings.files[name])
                values[*name.split(".")] = str((data or directory).absolute() / _TLS_DIRECTORY / f"{name}.pem")
    chosen = settings_file.convert_settings(shared.nest_values(values))
    settings_file.write_settings_file(directory / settings_file.SETTINGS_FILE, chosen)


def describe_lost_settings(data: Path, *, is_production: bool) -> Iterator[str]:
    """Say what the operator of ``keystead up`` had chosen, and has to choose again."""
    settings = _read_file(data)
    if settings is None:
        yield "this backup has no settings: choose the original's again"
        return
    values, others = _read_values(data, settings)
    if is_production:
        others += [*map(".".join, values), *settings.files]
    elif settings.files:
        yield f"this host uses copies of your certificates in {data / _TLS_DIRECTORY}, which nothing renews"
    if others:
        yield f"warning: this host does not inherit the settings {', '.join(others)}"
    has_settings_file = not is_production and find_main_data_directory(data) == data  # a further region has none
    if has_settings_file and (places := list_held_places(data)):
        yield f"this host uses {', '.join(places)} only once it has taken over"


def _read_held_values(data: Path) -> Mapping[SettingPath, Any]:
    settings = _read_file(data)
    # An archive that the operator has chosen since stays.
    if settings is None or settings_file.read_settings_file(data / settings_file.SETTINGS_FILE).audit_archives:
        return {}
    return {path: value for path, value in _read_values(data, settings)[0].items() if _is_held(path)}


def list_held_places(data: Path) -> list[str]:
    """Return where the original wrote, and a restored directory does not yet; raises OperatorError."""
    return [f"the audit archive {archive}" for archive in _read_held_values(data).get(("audit_archives",), ())]


def release_held_settings(data: Path) -> bool:
    """Put the original's archives into ``keystead.toml``, and return whether there were any; raises OperatorError.

    The caller applies the file.
    """
    archives = _read_held_values(data).get(("audit_archives",))
    if archives:
        file = data / settings_file.SETTINGS_FILE
        current = settings_file.read_settings_file(file)
        settings_file.write_settings_file(file, replace(current, audit_archives=tuple(archives)))
    HostDisk(data).unlink(SUPERVISED_SETTINGS_FILE)
    return bool(archives)
