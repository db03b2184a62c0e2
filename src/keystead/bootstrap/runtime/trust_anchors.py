"""Loads the public keys and the domains that a service's configuration tells it to trust.

The security module loads this file. Code that only the module's clients need belongs elsewhere.
"""

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.polling import reload_periodically
from keystead.core.domain.state import DomainState
from keystead.core.key_text import (
    parse_openssh_public_key,
)
from keystead.errors import FormatError, OperatorError, Refusal
from keystead.host import system
from keystead.host.config.module_schema import TrustedRegionsConfiguration
from keystead.host.config.toml_io import load
from keystead.host.small_files import read_small_file
from keystead.identifiers import DomainId, Region
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorPublicKey

PARTNER_DOMAIN_POLL_INTERVAL_SECONDS: Final = 0.25
_DOMAIN_LOAD_ERROR_HINT: Final = "correct the configuration, or copy the domain directory of the installation here"


def load_trusted_key(file: Path, field: str) -> OperatorPublicKey:
    """Load the public key file that the configuration field ``field`` names; raises OperatorError."""
    try:
        return parse_openssh_public_key(read_small_file(file))
    except OSError, ValueError, FormatError:
        raise OperatorError(
            f"{file} is not the OpenSSH public key of a service",
            f"set the configuration field {field} to the service's .pub file",
        ) from None


def load_pinned_domain(directory: str, domain: str) -> DomainDirectory:
    """Load the domain with this hexadecimal ID, and verify all its versions from the first; raises OperatorError."""
    try:
        return DomainDirectory(system.HostDisk(Path(directory)), DomainId(bytes.fromhex(domain)))
    except ValueError:
        raise OperatorError(f"{domain!r} is not a domain id", _DOMAIN_LOAD_ERROR_HINT) from None
    except OSError as error:
        raise OperatorError(
            f"cannot read the domain directory {directory}: {error.strerror}", _DOMAIN_LOAD_ERROR_HINT
        ) from None
    except Refusal as error:
        raise OperatorError(
            f"{directory} does not contain a valid chain of tokens for the domain: {error}",
            _DOMAIN_LOAD_ERROR_HINT,
        ) from None


class TrustedRegions:
    """The newest known states of other regions' domains. ``refresh`` may run in another thread."""

    def __init__(self, file: Path) -> None:
        """``file`` lists the IDs of the other regions' domains that this module trusts."""
        self._file = file
        self._domains: dict[tuple[str, str], DomainDirectory] = {}
        self._states: Mapping[Region, DomainState] | None = None

    def get_domain_state(self, region: Region) -> DomainState | None:
        """Return the state of a region's domain; None if none is configured or the file is not loaded yet."""
        return None if self._states is None else self._states.get(region)

    def is_region_untrusted(self, region: Region) -> bool:
        """Return whether the region is known to be untrusted: the list of trusted regions is loaded and lacks it."""
        return self._states is not None and region not in self._states

    def refresh(self) -> None:
        """Reload the list of trusted regions, and the domain of each region.

        Raises OperatorError if the list is invalid, and Refusal or OSError if a domain cannot be loaded.
        """
        if not presence.is_file(self._file):
            return
        partners = load(self._file, TrustedRegionsConfiguration).partners
        states = {}
        for partner in partners:
            location = (partner.domain_directory, partner.domain)
            if location not in self._domains:
                self._domains[location] = load_pinned_domain(*location)
            self._domains[location].refresh()
            states[Region(partner.region)] = self._domains[location].state
        self._states = states


async def watch_partner_domains(partners: TrustedRegions, report: Callable[[str], object]) -> None:
    """Keep the states of other regions' domains up to date until cancelled; report each new problem once."""
    # Creating the default executor calls sched_getaffinity, which the seccomp filter forbids.
    executor = ThreadPoolExecutor(1)

    async def reload() -> str:
        try:
            await asyncio.get_running_loop().run_in_executor(executor, partners.refresh)
        except (OperatorError, Refusal, OSError) as error:
            return f"{type(error).__name__}: {error}"
        return ""

    with executor:
        await reload_periodically(PARTNER_DOMAIN_POLL_INTERVAL_SECONDS, reload, report)
