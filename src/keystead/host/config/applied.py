"""The record of a host's last applied settings, and the files that were generated from them.

The directory ``applied``, beside the generated files, has the settings and a copy of each file as it was written. A
file that differs from its copy was edited. Units run this module before a service starts, to save such an edit aside,
and to undo a change of settings that was interrupted.
"""

import fcntl
import stat
import tomllib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from keystead.errors import FormatError, OperatorError
from keystead.host.config import confidential, production, toml_io
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.production import APPLIED_DIRECTORY as APPLIED_DIRECTORY  # noqa: PLC0414 - part of the record
from keystead.host.config.settings_file import SETTINGS_FILE, decode_path, format_value
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.system import HostDisk
from keystead.primitives import presence

RECORD_FILE: Final = "settings.json"
_WEBHOOKS_FILE: Final = "webhooks.json"
"""Has the URLs for the digests in the record. Only its owner can read it."""
_UNFINISHED_FILE: Final = "unfinished"
"""Names the services that a change of settings restarts. The command locks it while it runs."""
_SAVED_MARK: Final = ".edited-"
_HEADER: Final = f"# Generated from {SETTINGS_FILE}. Change settings there: a start saves an edit of this file aside.\n"


class SettingsPlace(NamedTuple):
    """Where a host has its settings file, and the directory of its generated files."""

    file: Path
    generated: Path


def locate_settings(data: Path) -> SettingsPlace:
    """Return the place of the settings for the data directory of any layout."""
    directory = production.find_configuration_directory(data)
    if directory is None or not presence.is_dir(directory):
        return SettingsPlace(data / SETTINGS_FILE, data / RUN_DIRECTORY)
    return SettingsPlace(directory / SETTINGS_FILE, directory)


def read_applied_settings(data: Path) -> HostSettings | None:
    """Return the settings in effect for a data directory; None before the migration. Raises OperatorError."""
    return read_record(locate_settings(data).generated, HostSettings)


def read_declarations(data: Path) -> HostSettings:
    """Return the applied settings for a check that goes on without them, with the defaults if they cannot be read."""
    try:
        return read_applied_settings(data) or HostSettings()
    except OperatorError:  # a finding of its own
        return HostSettings()


def read_record[Settings: HostSettings](generated: Path, kind: type[Settings]) -> Settings | None:
    """Return the applied settings, with the facts that a subclass adds; raises OperatorError.

    A user who may not know the webhooks gets their digests.
    """
    content = HostDisk(generated / APPLIED_DIRECTORY).read(RECORD_FILE)
    try:
        settings = None if content is None else msgspec.json.decode(content, type=kind, dec_hook=decode_path)
    except msgspec.DecodeError as error:
        path = generated / APPLIED_DIRECTORY / RECORD_FILE
        raise OperatorError(f"{path} is damaged: {error}", "remove it, and run the command again") from None
    if settings is None or not confidential.list_webhooks(settings):
        return settings
    urls = _read_webhooks(generated)
    return confidential.replace_webhooks(settings, lambda digest: urls.get(digest, digest))


def _read_webhooks(generated: Path) -> dict[str, str]:
    with suppress(PermissionError, msgspec.DecodeError):
        content = HostDisk(generated / APPLIED_DIRECTORY).read(_WEBHOOKS_FILE)
        return msgspec.json.decode(content or b"{}", type=dict[str, str])
    return {}


def write_record(generated: Path, settings: HostSettings) -> None:
    """Record the settings as applied. Do this last, so that an interrupted change can be repeated."""
    copies, former = _open_copies(generated), _read_webhooks(generated)
    private = HostDisk(generated / APPLIED_DIRECTORY)
    urls = {confidential.hide_url(url): url for url in confidential.list_webhooks(settings)}
    if urls.keys() - former.keys():
        private.write(_WEBHOOKS_FILE, msgspec.json.encode(former | urls))
    copies.write(RECORD_FILE, encode_record(settings))
    if former.keys() - urls.keys():  # the last record needed them until now
        private.write(_WEBHOOKS_FILE, msgspec.json.encode(urls))


def encode_record(settings: HostSettings) -> bytes:
    """Return the content of the record, which every user can read."""
    return msgspec.json.format(msgspec.json.encode(confidential.replace_webhooks(settings), enc_hook=str))


def fill_fixed_settings(chosen: HostSettings, current: HostSettings) -> HostSettings:
    """Return the settings of a file, which need not repeat the region and the account."""
    return msgspec.structs.replace(
        chosen, region=chosen.region or current.region, account_id=chosen.account_id or current.account_id
    )


def has_record(generated: Path) -> bool:
    """Whether any settings were applied."""
    return presence.exists(generated / APPLIED_DIRECTORY / RECORD_FILE)


def is_generated(file: Path) -> bool:
    """Whether a service's file was generated from a settings file, and not by an older version."""
    return _HEADER.encode() in file.read_bytes()


def adopt_file(file: Path, content: bytes) -> None:
    """Record what the applied settings cover of an older version's file. Any other content counts as an edit."""
    copies = _open_copies(file.parent)
    if not content or file.stat().st_mode & stat.S_IROTH:
        copies.write(file.name, content)
    else:
        confidential.write_service_file(file.parent / APPLIED_DIRECTORY, file.name, content)


def format_generated_file(configuration: msgspec.Struct) -> bytes:
    """Return the content of a service's file."""
    return (_HEADER + toml_io.dump(configuration)).encode()


def write_generated_files(generated: Path, configurations: Mapping[str, msgspec.Struct | None]) -> None:
    """Write the files of these services, after saving any edit aside. None removes a service's file."""
    restore_edited_files(generated)
    _write_files(generated, configurations)


def _write_files(generated: Path, configurations: Mapping[str, msgspec.Struct | None]) -> None:
    for name, configuration in configurations.items():
        for directory, disk in (
            (generated / APPLIED_DIRECTORY, _open_copies(generated)),
            (generated, HostDisk(generated)),
        ):
            if configuration is None:
                disk.unlink(f"{name}.toml")
            elif disk.read(f"{name}.toml") != (content := format_generated_file(configuration)):
                confidential.write_service_file(directory, f"{name}.toml", content)


def build_files(generated: Path, settings: production.ProductionSettings) -> dict[str, msgspec.Struct | None]:
    """Return a production host's files for ``write_generated_files``, with None for each that is no longer needed."""
    former = dict.fromkeys(copy.stem for copy in presence.glob(generated / APPLIED_DIRECTORY, "*.toml"))
    return former | production.build_configurations(settings)


@contextmanager
def try_files(generated: Path, services: Iterable[str]) -> Iterator[None]:
    """Let services start with files that are ahead of the record, but only during the block.

    Call ``end_change`` once every service runs with the recorded settings.
    """
    _open_copies(generated)
    private = HostDisk(generated / APPLIED_DIRECTORY)  # or any user could hold the lock
    private.write(_UNFINISHED_FILE, " ".join(services).encode())
    with locate_unfinished_change(generated).open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def end_change(generated: Path, not_restarted: Sequence[str] = ()) -> None:
    """Record that no service runs with other settings than the applied ones, except those ``not_restarted``."""
    if not_restarted:
        HostDisk(generated / APPLIED_DIRECTORY).write(_UNFINISHED_FILE, " ".join(not_restarted).encode())
    else:
        HostDisk(generated / APPLIED_DIRECTORY).unlink(_UNFINISHED_FILE)


def has_unfinished_change(generated: Path) -> bool:
    """Whether a change of settings is going on, was interrupted, or has left its restarts to the operator."""
    return presence.exists(locate_unfinished_change(generated))


def locate_unfinished_change(generated: Path) -> Path:
    """Return the file that names the services of an unfinished change."""
    return generated / APPLIED_DIRECTORY / _UNFINISHED_FILE


def list_unfinished_services(generated: Path) -> list[str]:
    """Return the services that an unfinished change may have left running with other settings."""
    return (HostDisk(generated / APPLIED_DIRECTORY).read(_UNFINISHED_FILE) or b"").decode().split()


def prepare_start(generated: Path) -> None:
    """Give a production host the files of its applied settings, unless a command is trying others right now."""
    restore_edited_files(generated)
    if not has_unfinished_change(generated):
        return
    with locate_unfinished_change(generated).open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        copies = _open_copies(generated)
        copies.lock(wait=True)  # all units start at once
        try:
            if settings := read_record(generated, production.ProductionSettings):
                _write_files(generated, build_files(generated, settings))
        finally:
            copies.unlock()


def _open_copies(generated: Path) -> HostDisk:
    directory = generated / APPLIED_DIRECTORY
    if not presence.is_dir(directory):
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o755)
    return HostDisk(directory, public=True)


def list_edited_files(generated: Path) -> list[Path]:
    """Return the generated files that were edited or deleted, and not yet restored."""
    files = HostDisk(generated)
    copies = sorted(presence.glob(generated / APPLIED_DIRECTORY, "*.toml"))
    return [generated / copy.name for copy in copies if files.read(copy.name) != copy.read_bytes()]


def restore_edited_files(generated: Path) -> None:
    """Put the applied content back into each edited file, and keep the edit beside it."""
    if not list_edited_files(generated):
        return
    files, copies = HostDisk(generated), _open_copies(generated)
    copies.lock(wait=True)  # all units start at once
    try:
        for file in list_edited_files(generated):
            original = copies.read(file.name) or b""
            if (edited := files.read(file.name)) is not None:
                numbered = (f"{file.name}{_SAVED_MARK}{number}" for number in count(1))
                saved = next(name for name in numbered if not presence.exists(generated / name))
                # Later settings must not look like a part of the edit.
                confidential.write_service_file(generated / APPLIED_DIRECTORY, saved, original)
                confidential.write_service_file(generated, saved, edited)
            confidential.write_service_file(generated, file.name, original)
    finally:
        copies.unlock()


class Edit(NamedTuple):
    """A generated file that was edited, or the saved copy of one."""

    file: Path
    lines: list[str]
    """The lines that have the same effect in ``keystead.toml``; empty if the file is missing, or no longer TOML."""

    @property
    def is_saved(self) -> bool:
        """Whether the edit was saved aside, and the service's file restored."""
        return _SAVED_MARK in self.file.name


def list_edits(generated: Path) -> list[Edit]:
    """Return the edits of generated files that the applied settings do not have."""
    copies, edits = generated / APPLIED_DIRECTORY, []
    for file in (*list_edited_files(generated), *sorted(presence.glob(generated, f"*.toml{_SAVED_MARK}*"))):
        service = file.name.partition(".toml")[0]
        edited = _read_fields(file)
        if edited is None:
            edits.append(Edit(file, []))
            continue
        original, current = _read_fields(copies / file.name) or {}, _read_fields(copies / f"{service}.toml") or {}
        changed = [field for field in original | edited if original.get(field) != edited.get(field)]
        if lost := [field for field in changed if current.get(field) != edited.get(field)]:
            lines = [_format_line(field, edited.get(field)) for field in lost]
            edits.append(Edit(file, [f"[overrides.{service}]", *lines]))
    return edits


def _format_line(field: str, value: object) -> str:
    return f"# {field} was removed" if value is None else f"{field} = {format_value((field,), value)}"


def _read_fields(file: Path) -> dict[str, Any] | None:
    """Return the fields of a file and of its first region, without the checks of any schema."""
    try:
        fields = dict(toml_io.parse_toml(file.read_bytes()))
    except FileNotFoundError, FormatError, tomllib.TOMLDecodeError, UnicodeDecodeError:
        return None
    match fields.get("regions"):
        case [dict() as first, *others]:
            return fields | first | {"regions": others}
        case _:
            return fields


if __name__ == "__main__":
    prepare_start(production.CONFIGURATION_DIRECTORY)
