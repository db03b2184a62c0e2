"""``keystead init`` under the shipped ``compose.yaml``, which runs it before every start.

It takes its options from Compose's variables. What an operator has not set has a default that yields to a backup.
"""

import os
import re
import resource
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.admin.provision.setup.init import initialize_host
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.admin.provision.upgrade.settings_migration import migrate_host_settings
from keystead.backup.settings.value import InstallationSettings, read_settings_file
from keystead.backup.state.continuous_files import request_full_backup
from keystead.host import compose
from keystead.host.config import applied, production
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.layout import COMPOSE_DIRECTORY_VARIABLE
from keystead.host.service_names import FRONT_END_SERVICE
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.output.result import Result
from keystead.primitives import presence, process_hardening, seccomp, secret

_OPERATOR_VOLUME: Final = Path("/operator")
_DATABASE_URL: Final = "postgresql://keystead@/keystead?host=/run/postgresql"
_INTERNAL_NAMES: Final = ("localhost", "keystead", "keystead-identity")
_DEFAULT_ISSUER_HOST: Final = "token.actions.githubusercontent.com"
_VARIABLES_FILE: Final = "compose.env"
"""In the data directory, and so in each backup: the values of ``_RESTORED_VARIABLES``."""
_RESTORED_VARIABLES: Final = (
    *("COMPOSE_FILE", "COMPOSE_PROFILES", compose.MOUNTS_VARIABLE, compose.BUCKET_NETWORK_VARIABLE),
    *("KEYSTEAD_LISTEN_ADDRESS", "KEYSTEAD_PORT", "KEYSTEAD_IDENTITY_PORT", "KEYSTEAD_KMIP_PORT"),
    "KEYSTEAD_METRICS_PORT",
)
"""Only Compose reads these, so no configuration file has them."""
_ASSIGNMENT_PATTERN: Final = re.compile(r"^(\w+)=([\w.,:/*\[\]-]+)$", re.MULTILINE)


def initialize_containers(options: HostOptions, operator_keys: Sequence[Path], credentials: Path | None) -> Result:
    """Like ``initialize_host``. The variables also apply to a host that is already set up."""
    state = options.state_directory
    incoming = state / production.INSTALL_STAGING_DIRECTORY
    is_new = not presence.exists(state / INSTALLATION_FILE)
    if not is_new:
        _use_applied_settings(options.root)
    options = add_defaults(options, os.environ, read_settings_file(incoming) or InstallationSettings())
    missing = list_missing_protections() if options.strict else []
    refusal = process_hardening.build_strict_error(missing, f"run: {compose.format_waiver()}")
    if missing and is_new:
        raise refusal
    variables = {name: os.environ[name] for name in _RESTORED_VARIABLES if os.environ.get(name)}
    if is_new:
        variables |= _restore_variables(incoming, variables)
    keys = operator_keys or [_OPERATOR_VOLUME / "operator_key"]
    result = initialize_host(options, keys, credentials or _OPERATOR_VOLUME / "credentials")
    if missing:  # modules that serve without these protections go on
        print_message(f"warning: {refusal.problem}", refusal.next_step)
    else:
        _set_strictness(options.root, is_strict=options.strict)
    _record_variables(state, variables)
    return result


def _use_applied_settings(root: Path) -> None:
    """Migrate the files of an earlier version, and save later edits of generated files aside."""
    with suppress(OSError):  # a full disk must not keep the services from starting
        migrate_host_settings(root)
        applied.prepare_start(prepend_root_directory(root, production.CONFIGURATION_DIRECTORY))


def add_defaults(options: HostOptions, variables: Mapping[str, str], restored: InstallationSettings) -> HostOptions:
    """Return the options, completed from the variables, else from a backup's settings, else for a new installation."""
    names: Sequence[str] = _INTERNAL_NAMES
    if (front_end := restored.services.get(FRONT_END_SERVICE)) and front_end.has_tls:
        names = (restored.certificates and restored.certificates.names) or (restored.name,)
    name, issuer_host = variables.get("KEYSTEAD_PUBLIC_NAME"), variables.get("KEYSTEAD_ISSUER_HOST")
    defaults: dict[str, Any] = {
        "layout": production.DeploymentLayout.CONTAINERS,
        "modules": options.modules if "--modules" in options.given else 2,
        "region": options.region or variables.get("KEYSTEAD_REGION") or None,
        "database": options.database or _DATABASE_URL,
        "host": options.host if "--host" in options.given else "0.0.0.0",  # noqa: S104 - Docker publishes the port
        "identity": True,
        "events": True,
        "issuer_hosts": options.issuer_hosts or (issuer_host or _DEFAULT_ISSUER_HOST,),
        "strict": options.strict and not compose.is_strictness_waived(variables),
    }
    given = {"--host", *(["--issuer-host"] if issuer_host else [])}
    if options.tls_cert is None and not options.tls_names:
        defaults["tls_names"] = tuple(dict.fromkeys((name, *_INTERNAL_NAMES) if name else names))
        given |= {"--tls-name"} if name else set()
    return replace(options, **defaults, given=options.given | given)


def list_missing_protections() -> list[str]:
    """Return the protections that the modules would lack. Their containers have the limits of this one."""
    is_available = {
        "locked": resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY,
        "secret_memory": secret.has_secret_memory(),
        "confined": seccomp.is_filter_supported(),
    }
    return [name for name, available in is_available.items() if not available]


def _set_strictness(root: Path, *, is_strict: bool) -> None:
    if existing_host.read_settings(root).strict != is_strict:
        apply.record_values(root, strict=is_strict)


def _restore_variables(incoming: Path, present: Mapping[str, str]) -> dict[str, str]:
    """Add to ``.env`` and return the variables of restored data that this host has not set."""
    stored = (HostDisk(incoming).read(_VARIABLES_FILE) or b"").decode(errors="replace")
    assignments = _ASSIGNMENT_PATTERN.findall(stored)
    lacking = {name: value for name, value in assignments if name in _RESTORED_VARIABLES and name not in present}
    if not lacking:
        return {}
    if not (directory := os.environ.get(COMPOSE_DIRECTORY_VARIABLE)):
        print_message(f"warning: the original also had these variables in .env: {' '.join(_format_lines(lacking))}")
        return lacking
    files = lacking.pop("COMPOSE_FILE", "").split(":")
    if kept := [
        file for file in files if presence.is_file(Path(directory, file))
    ]:  # Compose fails without one of its files
        lacking["COMPOSE_FILE"] = ":".join(kept)
    if lost := ", ".join(file for file in files if file and file not in kept):
        print_message(f"warning: this host lacks the original's {lost}")
    with Path(directory, ".env").open("a") as file:
        file.write("\n".join(["", "# From the backup", *_format_lines(lacking), ""]))
    print_message(f"added the original's variables to {directory}/.env: {' '.join(_format_lines(lacking))}")
    return lacking


def _record_variables(state: Path, variables: Mapping[str, str]) -> None:
    content = "\n".join(_format_lines(variables)).encode()
    with suppress(OSError):  # a full disk must not keep the services from starting
        if (HostDisk(state).read(_VARIABLES_FILE) or b"") != content:
            HostDisk(state, public=True).write(_VARIABLES_FILE, content)
            request_full_backup(state)


def _format_lines(variables: Mapping[str, str]) -> list[str]:
    return [f"{name}={value}" for name, value in sorted(variables.items())]
