"""Reads what a role's configuration names: identities and domains at the start, and again what may change later.

While a role runs it follows the module addresses in its configuration, the register of principals, its certificate, and
the domains of other regions. A wrong address does no harm, because modules are authenticated.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol, TypeAlias, TypeVar

import msgspec

from keystead.core.domain.state import DomainState, operator_id
from keystead.core.text import decode_text, to_utf8
from keystead.errors import FormatError, OperatorError, Refusal, SealError
from keystead.host import other_hosts, role_configuration, system
from keystead.host.configuration import load
from keystead.identifiers import DomainId, Region, is_region
from keystead.persistence.domain_directory import DomainDirectory
from keystead.primitives.openssh import OperatorKey, OperatorPublic
from keystead.transport.session_keeper import OperatorIdentity
from keystead.transport.unix import SCHEME

_NEXT_STEP = "correct the configuration, or copy the domain directory of the installation here"
LOOK: Final = 1.0
"""Seconds between two reads of the configuration."""
LOOK_AT_REGISTER: Final = 0.5
"""Seconds between two reads of the register, so that a removed principal is refused within one second."""
LOOK_AT_PARTNERS: Final = 0.25
"""Seconds between two reads of other regions' domains."""
Configuration = TypeVar("Configuration", bound=msgspec.Struct)


def operator_identity(key_file: str) -> OperatorIdentity:
    """Return the operator identity in an OpenSSH private key file; raises OperatorError."""
    try:
        key = OperatorKey.load(to_utf8(Path(key_file).read_bytes()))
    except OSError as error:
        raise OperatorError(
            f"cannot read the operator key {key_file}: {error.strerror}", "check operator_key"
        ) from None
    except Refusal:
        raise OperatorError(
            f"{key_file} is not an OpenSSH Ed25519 private key without a passphrase", "check operator_key"
        ) from None
    return OperatorIdentity(operator=operator_id(key.public), key=key)


def trusted_key(file: Path, field: str) -> OperatorPublic:
    """Return the public key that a field of the configuration names; raises OperatorError."""
    try:
        return OperatorPublic.from_line(decode_text(file.read_bytes()))
    except (OSError, ValueError, FormatError):
        raise OperatorError(
            f"{file} is not the OpenSSH public key of a service", f"name its .pub file in {field}"
        ) from None


def pinned_domains(regions: Sequence[role_configuration.RegionOfDomain]) -> dict[Region, DomainDirectory]:
    """Return the domain of each region; raises OperatorError if there is no region, or one is repeated or misspelt."""
    found = {Region(region.region): pinned_domain(region.domain_directory, region.domain) for region in regions}
    if not found or len(found) < len(regions) or not all(map(is_region, found)):
        raise OperatorError(
            "regions is empty, or has an invalid or repeated name", "write each region once, such as us-east-1"
        )
    return found


def pinned_domain(directory: str, domain: str) -> DomainDirectory:
    """Return the domain with this hexadecimal id, verified from its public documents; raises OperatorError."""
    try:
        return DomainDirectory(system.HostDisk(Path(directory)), DomainId(bytes.fromhex(domain)))
    except ValueError:
        raise OperatorError(f"{domain!r} is not a domain id", _NEXT_STEP) from None
    except OSError as error:
        raise OperatorError(f"cannot read the domain directory {directory}: {error.strerror}", _NEXT_STEP) from None
    except Refusal as error:
        raise OperatorError(f"{directory} does not prove the domain: {error}", _NEXT_STEP) from None


def tcp_address(text: str) -> tuple[str, int]:
    """Return host and port of ``HOST:PORT``; raises OperatorError."""
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal():
        raise OperatorError(
            f"{text!r} is not an address of the form HOST:PORT", "write an IPv6 address in brackets: [2001:db8::1]:443"
        )
    return host.strip("[]"), int(port)


def sockets_like(pattern: str) -> frozenset[str]:
    """Return the addresses of the sockets that exist now and match a pattern."""
    root = Path(Path(pattern).anchor)
    return frozenset(f"{SCHEME}{path}" for path in root.glob(str(Path(pattern).relative_to(root))))


WithRegions: TypeAlias = (
    role_configuration.AuthenticationConfiguration
    | role_configuration.CryptographyConfiguration
    | role_configuration.StorageConfiguration
)
"""Configuration of a role that connects to the modules of several regions."""


class ModuleUser(Protocol):
    """Connects to the modules of a domain."""

    def use(self, addresses: Sequence[str], remote: Sequence[str], /) -> None:
        """Connect to the modules at these addresses on this host and on others, and to no others."""


async def follow_modules(
    config: Path, kind: type[Configuration], use: Callable[[Configuration], None], report: Callable[[str], object]
) -> None:
    """Call ``use`` with the current configuration again and again until cancelled; report each new problem once."""

    async def look() -> str:
        try:
            configuration = other_hosts.load_role(config, kind)
        except OperatorError as error:
            return error.problem
        use(configuration)
        return ""

    await _poll(LOOK, look, report)


class Reloadable(Protocol):
    """A view of files that another process may change."""

    def refresh(self) -> bool:
        """Read the files again, and return whether they changed; raises an error if they cannot be used."""


async def follow_register(refresh: Callable[[], Awaitable[object]], report: Callable[[str], object]) -> None:
    """Reload the register when it changes, until cancelled; report each new problem once."""

    async def look() -> str:
        try:
            await refresh()
        except (FormatError, SealError, OSError) as error:
            return str(error)
        return ""

    await _poll(LOOK_AT_REGISTER, look, report)


async def follow_certificate(
    certificate: Reloadable, renewed: Callable[[], object], report: Callable[[str], object]
) -> None:
    """Reload the certificate when its files change, until cancelled; report each new problem once."""

    async def look() -> str:
        try:
            if certificate.refresh():
                renewed()
        except OperatorError as error:
            return error.problem
        return ""

    await _poll(LOOK, look, report)


async def _poll(pause: float, look: Callable[[], Awaitable[str]], report: Callable[[str], object]) -> None:
    """Call ``look`` again and again, and report the problem that it returns whenever that is a new one."""
    reported = ""
    while True:
        problem = await look()
        if problem and problem != reported:
            report(problem)
        reported = problem
        await asyncio.sleep(pause)


def use_in_each_region(
    pools: Mapping[Region, ModuleUser],
) -> Callable[[WithRegions], None]:
    """Return a function that updates the module addresses of each region; regions added later need a restart."""

    def use(
        configuration: WithRegions,
    ) -> None:
        for region in configuration.regions:
            pool = pools.get(Region(region.region))
            if pool is not None:
                pool.use(region.modules, region.remote_modules)

    return use


class PartnerDomains:
    """The newest states of other regions' domains. ``refresh`` may run in another thread."""

    def __init__(self, file: Path) -> None:
        """Take the configuration file that names the domains."""
        self._file = file
        self._domains: dict[tuple[str, str], DomainDirectory] = {}
        self._states: Mapping[Region, DomainState] | None = None

    def state(self, region: Region) -> DomainState | None:
        """Return the state of a region's domain; None if the file names none, or has not been read yet."""
        return None if self._states is None else self._states.get(region)

    def excludes(self, region: Region) -> bool:
        """Return whether the file has been read and names no domain for the region."""
        return self._states is not None and region not in self._states

    def refresh(self) -> None:
        """Read the file and the domains; raises OperatorError for the file, Refusal or OSError for a domain."""
        if not self._file.is_file():
            return
        partners = load(self._file, role_configuration.PartnersConfiguration).partners
        found = {}
        for partner in partners:
            place = (partner.domain_directory, partner.domain)
            if place not in self._domains:
                self._domains[place] = pinned_domain(*place)
            self._domains[place].refresh()
            found[Region(partner.region)] = self._domains[place].state
        self._states = found


async def follow_partners(partners: PartnerDomains, report: Callable[[str], object]) -> None:
    """Keep the states of other regions' domains up to date until cancelled; report each new problem once."""

    async def look() -> str:
        try:
            await asyncio.to_thread(partners.refresh)
        except (OperatorError, Refusal, OSError) as error:
            return f"{type(error).__name__}: {error}"
        return ""

    await _poll(LOOK_AT_PARTNERS, look, report)
