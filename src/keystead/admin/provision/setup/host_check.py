"""Finds everything that a host lacks before a setup command changes it, so that one round of fixes is enough."""

import os
import platform
import re
import resource
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.admin.common import systemd_units
from keystead.admin.provision.database import database_setup
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.errors import OperatorError
from keystead.host.config import production
from keystead.host.state_volume import require_state_volume
from keystead.host.terminal import print_message
from keystead.persistence.engines import sqlite
from keystead.primitives import presence, process_hardening, seccomp, secret

_SYSTEMD_PROCESS_ID: Final = 1


def require_suitable_host(options: HostOptions, *, starts_later: bool = False) -> None:
    """Raise one OperatorError that names all that the host lacks, each with its cure.

    If the modules start only after this command, a missing boot option gets a warning instead.
    """
    errors = []
    for check in _list_checks(options, starts_later=starts_later):
        try:
            check()
        except OperatorError as error:
            errors.append(error)
    if len(errors) == 1:
        raise errors[0]
    if errors:
        problems = "; ".join(f"({number}) {error.problem}" for number, error in enumerate(errors, 1))
        cures = "; ".join(f"({number}) {error.next_step}" for number, error in enumerate(errors, 1))
        raise type(errors[0])(f"this host is not ready: {problems}", cures)


def _list_checks(options: HostOptions, *, starts_later: bool) -> Iterator[Callable[[], object]]:
    target = DEPLOYMENT_TARGETS[options.layout]
    if options.has_own_database:
        yield database_setup.find_postgresql_programs
        yield database_setup.require_patroni
    yield sqlite.require_supported_version
    if not target.has_pods:
        yield partial(require_state_volume, options.root)
    if options.root != Path("/"):  # the services will run on another machine
        return
    if target.has_units and not systemd_units.are_units_installed():
        yield systemd_units.require_visible_program
    if options.start:
        yield systemd_units.require_running_systemd
    # Existing configuration files are kept, so the option does not apply to them.
    if options.strict and not any(presence.glob(production.CONFIGURATION_DIRECTORY, "module-*.toml")):
        yield partial(_require_protections, has_units=target.has_units, starts_later=starts_later)


def _require_protections(*, has_units: bool, starts_later: bool) -> None:
    is_available = {
        "secret_memory": secret.has_secret_memory(),
        "confined": seccomp.is_filter_supported(),
        # Each container has its own limit. Only root can find that of the units, and other users are refused later.
        "locked": not has_units or os.geteuid() != 0 or _can_units_lock_memory(),
    }
    missing = [name for name, available in is_available.items() if not available]
    if starts_later and missing == ["secret_memory"] and _needs_boot_option(platform.release()):
        print_message(
            "warning: the security modules cannot start until this host has memfd_secret",
            "boot with secretmem.enable=1 first; see docs/how-to/production.md#on-debian-12",
        )
    elif missing:
        raise process_hardening.build_strict_error(
            missing, "add --no-strict (to 'host add': --join-options=--no-strict)"
        )


def _needs_boot_option(kernel_release: str) -> bool:
    """Whether this kernel has ``memfd_secret``, but turns it off by default."""
    version = tuple(map(int, re.findall(r"\d+", kernel_release)[:2]))
    return (5, 14) <= version < (6, 5)


def _can_units_lock_memory() -> bool:
    """Whether systemd has no limit of locked memory, or root may lift it. In a container, neither may be true."""
    with suppress(OSError):
        if resource.prlimit(_SYSTEMD_PROCESS_ID, resource.RLIMIT_MEMLOCK)[1] == resource.RLIM_INFINITY:
            return True
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    try:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (soft_limit, resource.RLIM_INFINITY))
    except OSError, ValueError:
        return False
    return True
