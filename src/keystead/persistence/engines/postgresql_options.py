"""Translates a database URL, which providers write for libpq, into asyncpg's connection arguments."""

import configparser
import os
import re
import ssl
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl, urlencode

from keystead.core.database_urls import split_database_url
from keystead.core.text import decode_text, read_limited
from keystead.errors import FormatError, OperatorError, RepositoryUnavailable
from keystead.primitives.tls import create_client_context

CONNECT_TIMEOUT_SECONDS: Final = 3.0
PASSWORD_FILE_VARIABLE: Final = "KEYSTEAD_DATABASE_PASSWORD_FILE"  # noqa: S105 - not a secret
"""Names a file with only the password, such as a mounted Secret. It is read for each connection."""
_LOCAL_HOSTS: Final = frozenset({"", "localhost", "127.0.0.1", "::1"})
_HARMLESS_VALUES_BY_MISSING_FEATURE: Final = {
    "channel_binding": ("disable", "prefer"),
    "gssencmode": ("disable", "prefer"),
    "require_auth": (),
    "requirepeer": (),
    "requiressl": ("0",),
    "sslcertmode": ("allow",),
    "sslcompression": ("0",),
    "sslcrldir": (),
    "sslsni": ("1",),
}
"""asyncpg would ignore these in the environment, and send those of a URL to a server that is not yet trusted."""
_KEEPALIVE_PARAMETERS: Final = ("keepalives", "keepalives_count", "keepalives_idle", "keepalives_interval")
"""Keystead sets its own keepalives, on which a failover depends."""
_DROPPED_PARAMETERS: Final = frozenset({*_HARMLESS_VALUES_BY_MISSING_FEATURE, *_KEEPALIVE_PARAMETERS})
_TLS_DETAILS: Final = ("sslcert", "sslcrl", "sslnegotiation", "ssl_min_protocol_version", "ssl_max_protocol_version")
"""asyncpg applies these only to a TLS context that it creates itself."""


def build_connect_options(url: str) -> dict[str, Any]:
    """Return asyncpg's connection arguments for a URL; raises OperatorError.

    Settings in the URL, its service or the environment override the defaults. By default, a remote server's
    certificate is verified against this host's root certificates; ``sslmode`` changes that. If the URL lists several
    servers, the one that accepts writes is used. Behind PgBouncer, the URL may specify its ``pool_mode``.
    """
    parts = split_database_url(url)
    parameters = dict(parse_qsl(parts.query))
    service = _read_service(parameters["service"]) if "service" in parameters else {}
    _refuse_missing_features(service | parameters)
    parameters = {name: value for name, value in parameters.items() if name not in _DROPPED_PARAMETERS}
    arguments: dict[str, Any] = {"timeout": _parse_timeout(parameters.pop("connect_timeout", "0"))}
    pool_mode = parameters.pop("pool_mode", "session")
    if pool_mode == "transaction":  # then the next statement may reach another session, which has not prepared it
        arguments["statement_cache_size"] = 0
    elif pool_mode != "session":
        raise build_parameter_error("pool_mode", "set it to session or transaction")
    if "target_session_attrs" not in parameters:
        arguments["target_session_attrs"] = "read-write"
    parameters |= _choose_protection(parts.netloc.split("@", 1)[-1], parameters, service)
    if parameters.get("sslrootcert") == "system":
        has_details = any(_get_setting(service | parameters, name) for name in _TLS_DETAILS)
        if has_details or _has_user_file("root.crl", "postgresql.crt"):
            paths = ssl.get_default_verify_paths()
            parameters["sslrootcert"] = paths.cafile or paths.openssl_cafile
        else:  # asyncpg would load all authorities again for each connection
            arguments["ssl"] = create_client_context()
    if password_file := os.environ.get(PASSWORD_FILE_VARIABLE):
        arguments["password"] = partial(_read_password, password_file)
    return arguments | {"dsn": parts._replace(query=urlencode(parameters)).geturl()}


def _read_password(path: str) -> str:
    try:
        with Path(path).open("rb") as file:
            return decode_text(read_limited(file, path)).rstrip("\r\n")
    except OSError as error:
        raise RepositoryUnavailable(f"cannot read the database password in {path}: {error.strerror}") from None
    except FormatError as error:
        raise RepositoryUnavailable(f"cannot read the database password in {path}: {error}") from None


def describe_ignored_address(url: str) -> str:
    """Return the problem if libpq would connect to a remote ``hostaddr``, but asyncpg connects to this host."""
    parts = split_database_url(url)
    settings = dict(parse_qsl(parts.query))
    if "service" in settings:
        settings = _read_service(settings["service"]) | settings
    hosts = parts.netloc.split("@", 1)[-1] or _get_setting(settings, "host")
    address = _get_setting(settings, "hostaddr")
    if _is_remote(hosts) or not _is_remote(address):
        return ""
    return f"hostaddr and PGHOSTADDR are not supported: the URL means the database on this host, not that on {address}"


def accepts_any_server(url: str) -> bool:
    """Return whether a URL's ``sslmode`` looks like protection, but lets anyone pose as a server on another host."""
    parts = split_database_url(url)
    parameters = dict(parse_qsl(parts.query))
    mode = parameters.get("sslmode")
    is_unverified = mode in {"allow", "prefer"} or (mode == "require" and "sslrootcert" not in parameters)
    return is_unverified and _is_remote(parts.netloc.split("@", 1)[-1] or parameters.get("host", ""))


def _parse_timeout(seconds: str) -> float:
    if not re.fullmatch(r"[0-9]{1,6}", seconds):
        raise build_parameter_error("connect_timeout", "give it a whole number of seconds")
    return int(seconds) or CONNECT_TIMEOUT_SECONDS  # for libpq, 0 means no limit, which would stall a failover


def _read_service(name: str) -> dict[str, str]:
    """Return the settings that asyncpg finds for a service, if any; raises OperatorError."""
    file = os.environ.get("PGSERVICEFILE", os.path.expanduser("~/.pg_service.conf"))  # noqa: PTH111 - as below
    services = configparser.ConfigParser(interpolation=None)
    try:
        services.read(file)
    except configparser.Error, UnicodeError:  # whose message may quote a password
        raise build_parameter_error(f"service={name}", f"correct the syntax of {file}") from None
    return dict(services[name]) if services.has_section(name) else {}


def _is_remote(hosts: str) -> bool:
    names = [re.sub(r"(?<!:):\d*\Z", "", address).strip("[]") for address in hosts.split(",")]
    return any(not name.startswith("/") and name not in _LOCAL_HOSTS for name in names)  # a path is a Unix socket


def _refuse_missing_features(parameters: Mapping[str, str]) -> None:
    """Raise OperatorError if the connection would lack a requested protection."""
    for name, harmless in _HARMLESS_VALUES_BY_MISSING_FEATURE.items():
        if (value := _get_setting(parameters, name)) and value not in harmless:
            setting = name if name in parameters else _name_variable(name)
            advice = "Keystead lacks that feature: remove it, and authenticate the server with sslmode=verify-full"
            raise build_parameter_error(f"{setting}={value}", advice)


def _choose_protection(url_hosts: str, parameters: dict[str, str], service: dict[str, str]) -> dict[str, str]:
    """Return the parameters that protect the connection, wherever its hosts are named; raises OperatorError."""
    settings = service | parameters
    hosts = url_hosts or _get_setting(settings, "host")
    if _is_remote(url_hosts or parameters.get("host", "")):
        settings["sslmode"] = parameters.get("sslmode", "")  # a service cannot weaken the check of the URL's host
    if _is_remote(hosts):
        return _choose_verification(settings, is_remote=True)
    # asyncpg reads the service again for each connection, and could then find a host that is not local.
    address = {name: settings[name] for name in ("host", "port") if name in service and not url_hosts}
    return address | _choose_verification(settings, is_remote=False)


def _choose_verification(parameters: Mapping[str, str], *, is_remote: bool) -> dict[str, str]:
    """Return ``sslmode`` and ``sslrootcert`` where asyncpg's defaults will not do; raises OperatorError."""
    mode, authorities = _get_setting(parameters, "sslmode"), _get_setting(parameters, "sslrootcert")
    if not mode and (is_remote or authorities == "system"):
        return {"sslmode": "verify-full", "sslrootcert": authorities or "system"}
    if not mode and "sslrootcert" in parameters:
        return {"sslmode": "verify-ca"}  # a tunnel on this host leads to a server with another name
    has_authorities = authorities or _has_user_file("root.crt")
    if authorities == "system" or (mode.startswith("verify") and not has_authorities):
        if mode != "verify-full":  # anybody can get a certificate for some name from a public authority
            advice = "the system's authorities need sslmode=verify-full: set that, or name a file with sslrootcert"
            raise build_parameter_error(f"sslmode={mode}", advice)
        return {"sslrootcert": "system"}
    return {}


def _get_setting(parameters: Mapping[str, str], name: str) -> str:
    return parameters.get(name) or os.environ.get(_name_variable(name), "")


def _name_variable(parameter: str) -> str:
    return f"PG{parameter.replace('_', '').upper()}"


def _has_user_file(*names: str) -> bool:
    # pathlib raises an error for a service whose home directory is missing or hidden.
    return any(os.path.lexists(os.path.expanduser(f"~/.postgresql/{name}")) for name in names)  # noqa: PTH111


def build_parameter_error(parameter: str, advice: str) -> OperatorError:
    """Return the error for one parameter of a URL, or for its environment variable."""
    return OperatorError(f"cannot connect to the database with {parameter}", f"{advice}; see docs/how-to/postgresql.md")


def build_invalid_url_error() -> OperatorError:
    """Return an error that omits the URL, which may contain a password."""
    return OperatorError("the URL of the database cannot be read", "write postgresql://USER@HOST:PORT/DATABASE")
