"""The options that ``keystead up`` keeps from its last start, because a restart without them would lose a protection.

Their values come from the configuration files of that start, which have absolute paths.
"""

import shlex
from collections.abc import Collection
from pathlib import Path
from typing import Any, Final

from keystead.backup.state import copy_mark
from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.errors import OperatorError, UsageError
from keystead.host import service_names
from keystead.host.advice import format_repetition
from keystead.host.config import request_quotas, toml_io
from keystead.host.config.service_table import SERVICES
from keystead.host.config.supervised_settings import read_last_options
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.defaults import OPTIONS_BY_SWITCH
from keystead.host.directory_stamp import has_valid_stamp
from keystead.host.terminal import try_print_message

_OPTIONS_BY_SETTING: Final = {
    "tls_cert": "--tls-cert",
    "tls_key": "--tls-key",
    "tls_names": "--tls-name",
    "audit_archives": "--audit-archive",
    "audit_keep": "--audit-keep",
    "identity_names": "--identity-name",
    "issuer_hosts": "--issuer-host",
    "request_quotas": "--request-quota",
    "most_keys": "--most-keys",
}


def read_kept_settings(data: Path, given: Collection[str], *, has_identity_service: bool) -> dict[str, Any]:
    """Return the last start's settings that the ``given`` options neither replace nor turn off, and name them.

    Raises UsageError for the archive of a copy, which may belong to an original that still runs.
    """
    settings_by_switch = {
        "--no-tls": _read_tls_settings(data),
        "--no-audit-archive": _read_archive_settings(data),
        "--no-identity-name": _read_identity_settings(data) if has_identity_service else {},
        "--no-issuer-host": _read_fetcher_settings(data),
    }
    kept: dict[str, Any] = {}
    for switch, settings in settings_by_switch.items():
        if settings and {switch, *OPTIONS_BY_SWITCH[switch]}.isdisjoint(given):
            inherited = {name: value for name, value in settings.items() if _OPTIONS_BY_SETTING[name] not in given}
            words = list_words(inherited)
            if switch == "--no-audit-archive" and _is_first_start_of_copy(data):
                raise UsageError(
                    f"{data} is a copy, and its last start had an audit archive, which two must not share",
                    f"if the original is gone, run: {format_repetition(*words)}",
                    details=(f"for a test copy, add {switch}",),
                )
            try_print_message(f"as at the last start: {shlex.join(words)}; to turn that off, add {switch}")
            kept |= inherited
    return kept


def read_kept_quotas(data: Path, given: Collection[str], given_rates: Collection[str]) -> dict[str, Any]:
    """Return the last start's quotas that this one does not set, and name them. Raising one resets no other."""
    front_end = _read_configuration(data, service_names.FRONT_END_SERVICE)
    last_rates = {} if "--no-request-quota" in given else front_end.get("request_quotas", {})
    replaced = request_quotas.parse_options(given_rates)
    kept: dict[str, Any] = {}
    if rates := tuple(f"{name}={rate}" for name, rate in last_rates.items() if name not in replaced):
        kept["request_quotas"] = rates
    if "--most-keys" not in given and front_end.get("most_keys", MAX_KEYS_PER_ACCOUNT) != MAX_KEYS_PER_ACCOUNT:
        kept["most_keys"] = front_end["most_keys"]
    if kept:
        reset = "; for the default rates, add --no-request-quota" if rates else ""
        try_print_message(f"as at the last start: {shlex.join(list_words(kept))}{reset}")
    return kept


def _is_first_start_of_copy(data: Path) -> bool:
    return copy_mark.is_known_copy(data) and not has_valid_stamp(data)


def list_words(settings: dict[str, Any]) -> list[str]:
    """Return the options that choose these settings."""
    return [
        f"{_OPTIONS_BY_SETTING[name]}={item}"
        for name, value in settings.items()
        for item in (value if isinstance(value, tuple) else (value,))
    ]


def _read_tls_settings(data: Path) -> dict[str, Any]:
    last = [word.partition("=") for word in read_last_options(data)]
    if names := tuple(value for option, _, value in last if option == "--tls-name"):
        return {"tls_names": names}
    front_end = _read_configuration(data, service_names.FRONT_END_SERVICE)
    if not front_end.get("tls_cert") or all(option != "--tls-cert" for option, _, _ in last):
        return {}  # no TLS, or the trial image's own certificate
    return {"tls_cert": Path(front_end["tls_cert"]), "tls_key": Path(front_end["tls_key"])}


def _read_archive_settings(data: Path) -> dict[str, Any]:
    archiver = _read_configuration(data, service_names.AUDIT_ARCHIVER_SERVICE)
    writer = _read_configuration(data, service_names.AUTHENTICATION_SERVICE)
    # The archiver's file stays when a start has no archive.
    if not archiver or not writer.get("archiver"):
        return {}
    return {"audit_archives": tuple(archiver["destinations"]), "audit_keep": writer["audit_keep"]}


def _read_identity_settings(data: Path) -> dict[str, Any]:
    names = _read_configuration(data, service_names.IDENTITY_SERVICE).get("names")
    return {"identity_names": tuple(names)} if names else {}


def _read_fetcher_settings(data: Path) -> dict[str, Any]:
    last = [word.partition("=") for word in read_last_options(data)]
    hosts = tuple(value for option, _, value in last if option == "--issuer-host")
    return {"issuer_hosts": hosts} if hosts else {}


def _read_configuration(data: Path, service: str) -> dict[str, Any]:
    try:
        return toml_io.read_fields(toml_io.load(data / RUN_DIRECTORY / f"{service}.toml", SERVICES[service].schema))
    except OperatorError:  # the service has never run, or the supervisor will report that it replaces the file
        return {}
