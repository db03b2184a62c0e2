"""Loads the keys and domains that a service's configuration refers to, and reloads settings that may change.

A running service watches the module addresses in its configuration, the identity store and its certificate. A wrong
address does no harm, because modules are authenticated.

The security module must not import this file, because it would load the client side of the module protocol into that
process.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol, TypeAlias

import msgspec

from keystead.bootstrap.runtime.polling import reload_periodically
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core.domain.state import derive_operator_id
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.errors import FormatError, OperatorError, Refusal, SealError
from keystead.host.config import other_hosts, schema
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.small_files import read_key_file
from keystead.host.system import HostDisk
from keystead.host.terminal import try_print_message
from keystead.host.waiting import poll
from keystead.identifiers import Region, is_region
from keystead.persistence.domain.domain_directory import DATA_FORMAT_LEVEL_FILE, DomainDirectory, read_data_format_level
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.transport.modules.session_keeper import OperatorIdentity

CONFIGURATION_POLL_INTERVAL_SECONDS: Final = 1.0
IDENTITY_STORE_POLL_INTERVAL_SECONDS: Final = 0.5
"""Short enough that a removed principal is rejected within one second."""
MIGRATION_WAIT_SECONDS: Final = 30.0
"""How long a service waits for the coordinator, with which it starts, before it exits and logs the reason."""


def load_operator_identity(key_file: str) -> OperatorIdentity:
    """Load the operator identity from an OpenSSH private key file; raises OperatorError."""
    try:
        key = OperatorKey.load(read_key_file(key_file))
    except OSError as error:
        raise OperatorError(
            f"cannot read the operator key {key_file}: {error.strerror}", "check the configuration field operator_key"
        ) from None
    except Refusal:
        raise OperatorError(
            f"{key_file} is not an OpenSSH Ed25519 private key without a passphrase",
            "check the configuration field operator_key",
        ) from None
    return OperatorIdentity(operator=derive_operator_id(key.public_key), key=key)


def load_pinned_domains(regions: Sequence[schema.RegionConfiguration]) -> dict[Region, DomainDirectory]:
    """Load each region's cryptographic domain, and verify it against the domain ID in the configuration.

    Raises OperatorError if there is no region, or if a region is repeated, invalid or not migrated yet.
    """
    found = {Region(region.region): load_pinned_domain(region.domain_directory, region.domain) for region in regions}
    if not found or len(found) < len(regions) or not all(map(is_region, found)):
        raise OperatorError(
            "the configuration field 'regions' is empty, or has an invalid or repeated name",
            "list each region once, with a name such as us-east-1",
        )
    for region in regions:
        _wait_for_migration(Path(region.domain_directory))
    return found


def _wait_for_migration(domain: Path) -> None:
    """Return once the coordinator has migrated older data; raises OperatorError."""
    has_coordinator = presence.exists(domain.with_name(COORDINATOR_SERVICE))  # without one, the file may be outdated
    if not (has_coordinator and presence.exists(domain / DATA_FORMAT_LEVEL_FILE)):
        return
    for waited in poll(MIGRATION_WAIT_SECONDS):
        if read_data_format_level(HostDisk(domain)) >= MIN_WRITTEN_FORMAT_LEVEL:
            return
        if not waited:
            try_print_message("waiting for the coordinator to migrate the data of an older version")
    raise OperatorError(
        "the coordinator has not migrated the data of an older version yet",
        "start the coordinator of this version, and read its log",
        is_transient=True,
    )


def parse_tcp_address(text: str) -> tuple[str, int]:
    """Split ``HOST:PORT`` into host and port; raises OperatorError."""
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal():
        raise OperatorError(
            f"{text!r} is not an address of the form HOST:PORT", "write an IPv6 address in brackets: [2001:db8::1]:443"
        )
    return host.strip("[]"), int(port)


RegionalConfiguration: TypeAlias = (
    schema.AuthenticationConfiguration
    | schema.CryptographyConfiguration
    | schema.KmipConfiguration
    | schema.StorageConfiguration
)
"""The configuration of a service that connects to the modules of several regions."""


class ReconfigurableModulePool(Protocol):
    """A pool of connections to the modules of a domain."""

    def set_addresses(self, addresses: Sequence[str], remote: Sequence[str], /) -> None:
        """Replace the addresses of the local and remote modules to connect to."""


async def watch_module_addresses[Configuration: msgspec.Struct](
    config: Path, kind: type[Configuration], use: Callable[[Configuration], None], report: Callable[[str], object]
) -> None:
    """Reload the configuration file periodically and pass it to the callback ``use``, until cancelled."""

    async def reload() -> str:
        try:
            configuration = other_hosts.load_config_with_peer_addresses(config, kind)
        except OperatorError as error:
            return error.problem
        use(configuration)
        return ""

    await reload_periodically(CONFIGURATION_POLL_INTERVAL_SECONDS, reload, report)


class ReloadableFiles(Protocol):
    """A view of files that another process may change."""

    def refresh(self) -> bool:
        """Read the files again, and return whether they changed; raises an error if they cannot be used."""


async def watch_identity_store(refresh: Callable[[], Awaitable[object]], report: Callable[[str], object]) -> None:
    """Reload the identity store when it changes, until cancelled; report each failure."""

    async def reload() -> str:
        try:
            await refresh()
        except (FormatError, SealError, OSError) as error:
            return str(error)
        return ""

    await reload_periodically(IDENTITY_STORE_POLL_INTERVAL_SECONDS, reload, report)


async def watch_certificate(
    certificate: ReloadableFiles, on_renewal: Callable[[], object], report: Callable[[str], object]
) -> None:
    """Reload the certificate when its files change, until cancelled; report each failure."""

    async def reload() -> str:
        try:
            if certificate.refresh():
                on_renewal()
        except OperatorError as error:
            return error.problem
        return ""

    await reload_periodically(CONFIGURATION_POLL_INTERVAL_SECONDS, reload, report)


def create_module_address_updater(
    pools: Mapping[Region, ReconfigurableModulePool],
) -> Callable[[RegionalConfiguration], None]:
    """Return a function that updates the module addresses of each region; regions added later need a restart."""

    def use(
        configuration: RegionalConfiguration,
    ) -> None:
        for region in configuration.regions:
            pool = pools.get(Region(region.region))
            if pool is not None:
                pool.set_addresses(region.modules, region.remote_modules)

    return use
