"""The first start of a region: creates its domain, and for the first region also the root user.

An interrupted first start is deleted and repeated. No data is lost, because nobody has credentials until it completes.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

import msgspec

from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core.domain import change_request, genesis
from keystead.core.domain.change_request import AddDomainKey, ApprovedRequest, ChangeRequest
from keystead.core.domain.genesis import GenesisDocument, MemberSignature
from keystead.core.domain.quorum import KEY_ROTATION_REQUEST_KINDS, OperatorThreshold, QuorumRules, RuleForRequestKind
from keystead.core.domain.state import DomainSettings, Member, Operator, Permission
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.identities.principals import AccessKey
from keystead.core.ports import Clock, Network, Randomness
from keystead.core.protocols.coordination import InstallDomainTokenRequest, sign_request_to_install_token
from keystead.core.protocols.module_session import messages
from keystead.errors import (
    ForbiddenError,
    FormatError,
    KeysteadError,
    OperatorError,
    PeerUnavailable,
    Refusal,
    RepositoryUnavailable,
)
from keystead.host import endpoint, service_names, system
from keystead.host.config import pods, supervised
from keystead.host.config.service_table import SERVICES
from keystead.host.data_directory import DOMAIN_DIRECTORY, DataDirectory, Installation, RegionDirectory
from keystead.host.plan import ProcessSpec, StartupPlan
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.small_files import read_key_file
from keystead.identifiers import AccountId, DomainId
from keystead.persistence.domain.domain_directory import GENESIS_FILE, publish_genesis_document
from keystead.persistence.domain.domain_tokens import is_database_unused
from keystead.persistence.engines.engine import format_display_name, open_database_context, upgrade
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import IdentityPublicKey
from keystead.services.authentication.credentials import CredentialStore
from keystead.transport.clients.coordinator_client import install_domain_token
from keystead.transport.modules.module_client import ModuleClient, keep_connected

_BACKUP_TARGET_TIMEOUT_SECONDS: Final = 5.0
CHANGE_REQUEST_LIFETIME_MS: Final = 3_600_000
_INSTALL_RETRY_INTERVAL_SECONDS: Final = 0.05
_HUMAN_OPERATOR_PERMISSIONS: Final = frozenset({Permission.GOVERN})
_INITIAL_PERMISSIONS_BY_SERVICE: Final = {
    **{service: frozenset({permission}) for service, permission in OPERATOR_PERMISSION_BY_SERVICE.items()},
    # The first coordinator also rotates domain keys by itself, as far as the rules allow that.
    service_names.COORDINATOR_SERVICE: frozenset({Permission.GOVERN, Permission.CARRY}),
}
_SERVICES_SHARED_BY_REGIONS: Final = frozenset({service_names.AUTHENTICATION_SERVICE, service_names.FRONT_END_SERVICE})
_ALLOW_DESCRIBE_DOMAIN_POLICY: Final = (
    '{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":["*","keystead:DescribeDomain"],"Resource":"*"}}'
)
"""A service control policy that restricts nothing. DescribeDomain is allowed only if a policy names it."""


class InitialOperator(msgspec.Struct, frozen=True):
    """An operator listed in the domain's first state (the genesis), with its private key."""

    name: str
    key: OperatorKey
    permissions: frozenset[Permission]

    def to_operator(self) -> Operator:
        """Return this initial operator's entry in the genesis document."""
        return Operator.from_public_key(self.name, self.key.public_key, self.permissions)


async def create_domain(
    modules: Mapping[str, ModuleClient],
    founders: tuple[InitialOperator, ...],
    pin: Callable[[DomainId], None],
    clock: Clock,
    randomness: Randomness,
    quorum: int | None = None,
    settings: DomainSettings = genesis.DEFAULT_DOMAIN_SETTINGS,
) -> bytes:
    """Create a domain, and return its genesis document, signed by all modules and initial operators.

    ``modules`` maps module names to clients. The modules must not have a domain yet, and all of them join the new one.
    The callback ``pin`` must write the domain ID into their configuration; it is called before they sign. ``quorum`` is
    the number of human operators who must sign a change. By default, every one must sign.
    """
    members = [
        _build_domain_member(name, await client.send_admin_request(messages.Identify()))
        for name, client in modules.items()
    ]
    body = genesis.encode_body(
        nonce=randomness.generate_bytes(32),
        created=clock.now(),
        members=members,
        operators=[founder.to_operator() for founder in founders],
        rules=_build_quorum_rules(founders, quorum),
        settings=settings,
    )
    pin(genesis.compute_domain_id(body))
    signed = GenesisDocument(body, _sign_genesis_as_initial_operators(body, founders), ())
    signatures = [
        MemberSignature(
            member.id,
            _extract_signature(
                await client.send_admin_request(messages.SignGenesis(genesis.GENESIS_DOCUMENT_CODEC.encode(signed)))
            ),
        )
        for member, client in zip(members, modules.values(), strict=True)
    ]
    complete = GenesisDocument(
        body, signed.operators, tuple(sorted(signatures, key=lambda signature: signature.member))
    )
    encoded = genesis.GENESIS_DOCUMENT_CODEC.encode(complete)
    genesis.verify_genesis_document(encoded)
    for client in modules.values():
        if not isinstance(
            await client.send_admin_request(messages.AdoptGenesis(encoded)), messages.DomainTokenInstalledResponse
        ):
            raise FormatError("unexpected response from a module: it did not confirm that it joined the new domain")
    return encoded


async def propose_first_domain_key(
    module: ModuleClient,
    encoded_genesis: bytes,
    founders: tuple[InitialOperator, ...],
    clock: Clock,
    randomness: Randomness,
) -> bytes:
    """Have a module generate the first domain key, and return the domain token (signed domain state) that adds it."""
    state = genesis.verify_genesis_document(encoded_genesis)
    request = change_request.CODEC.encode(
        ChangeRequest(
            state.domain,
            state.domain,
            AddDomainKey(),
            clock.now() + CHANGE_REQUEST_LIFETIME_MS,
            randomness.generate_bytes(16),
        )
    )
    approved = ApprovedRequest(
        request,
        tuple(
            change_request.sign_request(request, founder.to_operator().id, founder.key)
            for founder in founders
            if Permission.GOVERN in founder.permissions
        ),
    )
    response = await module.send_admin_request(messages.Propose(change_request.APPROVED_REQUEST_CODEC.encode(approved)))
    if not isinstance(response, messages.DomainTokenResponse):
        raise FormatError("unexpected response from the module: expected a domain token")
    return response.token


def _build_quorum_rules(founders: tuple[InitialOperator, ...], quorum: int | None) -> QuorumRules:
    """Return the initial quorum rules.

    By default a change needs a quorum of human operators. Routine changes (``KEY_ROTATION_REQUEST_KINDS``) need only
    one operator with the permission to approve changes, which may be the coordinator.
    """
    governors = {founder.to_operator().id: founder for founder in founders if Permission.GOVERN in founder.permissions}
    people = tuple(
        sorted(id_ for id_, founder in governors.items() if founder.permissions == _HUMAN_OPERATOR_PERMISSIONS)
    )
    everyone = OperatorThreshold(1, tuple(sorted(governors)))
    has_service_governors = len(governors) > len(people)
    return QuorumRules(
        OperatorThreshold(quorum or len(people), people),
        tuple(RuleForRequestKind(kind, everyone) for kind in sorted(KEY_ROTATION_REQUEST_KINDS))
        if has_service_governors
        else (),
    )


def _build_domain_member(name: str, response: messages.Response) -> Member:
    if not isinstance(response, messages.ModulePublicKeysResponse):
        raise FormatError("unexpected response from the module: expected its public keys")
    return Member.from_public_keys(
        name, IdentityPublicKey(ed25519=response.ed25519, mldsa65=response.mldsa65), response.sealing, response.slot
    )


def _extract_signature(response: messages.Response) -> bytes:
    if not isinstance(response, messages.GenesisSignatureResponse):
        raise FormatError(f"expected a module's signature on the new domain, but received {type(response).__name__}")
    return response.signature


def _sign_genesis_as_initial_operators(
    body: bytes, founders: tuple[InitialOperator, ...]
) -> tuple[change_request.OperatorSignature, ...]:
    signatures = [
        genesis.sign_genesis_document_as_operator(body, founder.to_operator().id, founder.key) for founder in founders
    ]
    return tuple(sorted(signatures, key=lambda signature: signature.operator))


class ProcessSupervisor(Protocol):
    """Starts processes and keeps them running."""

    def add(self, service: ProcessSpec, /) -> None:
        """Start a process."""


async def prepare_database(url: str, location: RegionDirectory) -> None:
    """Create the schema in a region's database, and remove anything left by this region's interrupted first start.

    Raises ForbiddenError if another installation uses the database, and OperatorError if it is unusable.
    """
    genesis_path = location.directory / DOMAIN_DIRECTORY / GENESIS_FILE
    try:
        unfinished = (
            genesis.verify_genesis_document(genesis_path.read_bytes()).domain_id
            if presence.exists(genesis_path)
            else None
        )
        await upgrade(url)
        async with open_database_context(url) as database:
            if not await is_database_unused(database, unfinished):
                raise ForbiddenError(
                    f"{format_display_name(url)} contains the keys of another Keystead installation",
                    "specify an empty database",
                )
    except (RepositoryUnavailable, Refusal) as error:
        raise OperatorError(
            f"cannot use {format_display_name(url)}: {error}", "check the database, and start again"
        ) from None


def _choose_domain_settings(plan: StartupPlan) -> DomainSettings:
    """Let an added region follow the first one, whose history may not be bounded yet."""
    data = Path(plan.data)
    first_region = DataDirectory(data).read_installation()
    if first_region is None:
        return genesis.SETTINGS_OF_NEW_INSTALLATIONS
    settings = load_pinned_domain(str(data / DOMAIN_DIRECTORY), first_region.domain).state.parameters
    return msgspec.structs.replace(settings, retirement_ms=genesis.DEFAULT_DOMAIN_SETTINGS.retirement_ms)


async def run_first_start(
    plan: StartupPlan,
    location: RegionDirectory,
    supervisor: ProcessSupervisor,
    network: Network,
    randomness: Randomness,
) -> Installation:
    """Create a region's domain and its first domain key, and leave its security modules and coordinator running.

    There is no timeout here, because processes start slowly on a busy host; the caller limits the total time.
    """
    modules = service_names.list_initial_modules(plan.modules)
    _start_modules(modules, plan, location, supervisor)
    absent = {
        **{
            name: not (service.is_enabled(plan) and location.is_initial_region)
            for name, service in SERVICES.items()
            if service.enabled_by
        },
        service_names.STORAGE_SERVICE: not plan.lists_storage,
        # One identity service serves all regions, as users and roles do.
        service_names.IDENTITY_SERVICE: not (plan.lists_identity and location.is_initial_region),
    }
    people = plan.operators or {
        service_names.FIRST_HUMAN_OPERATOR_NAME: str(
            location.directory / service_names.locate_operator_key(service_names.FIRST_HUMAN_OPERATOR_NAME)
        )
    }
    founders = (
        *(
            InitialOperator(
                name, load_or_create_operator_key(Path(file), name, randomness), _HUMAN_OPERATOR_PERMISSIONS
            )
            for name, file in people.items()
        ),
        *(
            _load_signing_key_of_service(name, plan, location, randomness)
            for name in _INITIAL_PERMISSIONS_BY_SERVICE
            if not absent.get(name)
        ),
        *(
            InitialOperator(
                host,
                load_or_create_operator_key(service_names.locate_key_of_other_host(host), host, randomness),
                _INITIAL_PERMISSIONS_BY_SERVICE[service_names.HOST_LINK_SERVICE],
            )
            for host in plan.hosts
        ),
        *_create_standby_authentication_operators(plan, randomness),
    )
    clock = system.HostClock()
    clients = {
        f"{plan.name}-{name}".removeprefix("-"): ModuleClient(
            network, service_names.format_regional_address(location, name), randomness, timeout_seconds=None
        )
        for name in modules
    }
    async with keep_connected(*clients.values()):
        pinned: list[DomainId] = []

        def pin(domain: DomainId) -> None:
            pinned.append(domain)
            for name in modules:
                _pin_domain(location, name, domain.hex())

        settings = _choose_domain_settings(plan)
        genesis = await create_domain(clients, founders, pin, clock, randomness, plan.quorum, settings)
        publish_genesis_document(system.HostDisk(location.directory / DOMAIN_DIRECTORY, public=True), genesis)
        served = supervised.RegionSpec(location, pinned[0].hex(), modules, plan.repositories.get(location.region))
        supervisor.add(*supervised.write_processes([supervised.configure_coordinator(served, plan)]))
        token = await propose_first_domain_key(next(iter(clients.values())), genesis, founders, clock, randomness)
        person = founders[0]
        request = sign_request_to_install_token(token, person.to_operator().id, person.key)
        await install_first_domain_token(
            network, service_names.format_regional_address(location, service_names.COORDINATOR_SERVICE), request
        )
    directory = DataDirectory(Path(plan.data) / location.directory)
    credentials = _ensure_root_credentials(plan, location, randomness)
    if credentials is not None:
        endpoint.write_credentials(directory.path, credentials)
    if modules != service_names.DEFAULT_MODULE_NAMES:
        service_names.write_module_list(directory.path, modules)
    installation = Installation(
        account_id=plan.account_id,
        region=location.region,
        domain=served.domain,
        repository=served.repository,
        format_level=MAX_SUPPORTED_FORMAT_LEVEL,
    )
    directory.complete_initialization(installation)
    if not location.is_initial_region:
        await _start_backups_of_region(Path(plan.data), directory.path)
    return installation


async def _start_backups_of_region(first: Path, region: Path) -> None:
    from keystead.backup.shipping.shipper import run_in_thread  # noqa: PLC0415 - few starts need these
    from keystead.backup.state.new_region import inherit_backups  # noqa: PLC0415

    # A target that fails or hangs must not keep keys from being used. The status then names the region.
    with suppress(KeysteadError, OSError):
        await asyncio.wait_for(run_in_thread(inherit_backups, first, region), _BACKUP_TARGET_TIMEOUT_SECONDS)


async def start_modules_of_joining_host(
    plan: StartupPlan,
    location: RegionDirectory,
    supervisor: ProcessSupervisor,
    network: Network,
    randomness: Randomness,
    *,
    domain: str,
) -> dict[str, messages.ModulePublicKeysResponse]:
    """Start the modules of a host that joins a domain, and return their public keys by name."""
    names = service_names.list_initial_modules(plan.modules)
    for name in names:
        _pin_domain(location, name, domain)
    _start_modules(names, plan, location, supervisor)
    identities = {}
    for name in names:
        client = ModuleClient(
            network, service_names.format_regional_address(location, name), randomness, timeout_seconds=None
        )
        async with keep_connected(client):
            identities[name] = messages.expect_response(
                messages.ModulePublicKeysResponse, await client.send_admin_request(messages.Identify())
            )
    return identities


def _start_modules(
    names: Sequence[str], plan: StartupPlan, location: RegionDirectory, supervisor: ProcessSupervisor
) -> None:
    for name, device in zip(names, plan.devices, strict=False):
        service_names.write_hsm_configuration(location.directory / name, device)
    for name in names:
        for spec in supervised.write_processes(supervised.configure_module(name, plan, location)):
            supervisor.add(spec)


def _pin_domain(location: RegionDirectory, module: str, domain: str) -> None:
    """Record the domain ID for a module, which then never joins any other domain."""
    file = location.directory / service_names.locate_domain_id_file_of_module(module)
    system.HostDisk(file.parent).write(file.name, domain.encode())


def _load_signing_key_of_service(
    name: str, plan: StartupPlan, location: RegionDirectory, randomness: Randomness
) -> InitialOperator:
    """Load or create a service's signing key, and return the service's entry for the new domain.

    A service that all regions share uses the first region's key.
    """
    path = (
        service_names.locate_operator_key(name)
        if name in _SERVICES_SHARED_BY_REGIONS
        else location.directory / service_names.locate_operator_key(name)
    )
    # The link service's operator is named after its host, because other hosts look it up by that name.
    operator_name = plan.name if name == service_names.HOST_LINK_SERVICE else name
    return InitialOperator(
        operator_name, load_or_create_operator_key(path, name, randomness), _INITIAL_PERMISSIONS_BY_SERVICE[name]
    )


def _create_standby_authentication_operators(plan: StartupPlan, randomness: Randomness) -> list[InitialOperator]:
    """Give the second authentication pod its own key, so that each pod's key can be removed when its volume is lost."""
    name = pods.STANDBY_AUTHENTICATION_SERVICE
    if pods.format_host_name(name) not in plan.hosts:
        return []
    key = load_or_create_operator_key(service_names.locate_operator_key(name), name, randomness)
    return [InitialOperator(name, key, _INITIAL_PERMISSIONS_BY_SERVICE[service_names.AUTHENTICATION_SERVICE])]


def load_or_create_operator_key(path: Path, name: str, randomness: Randomness) -> OperatorKey:
    """Return the operator key in a file. If there is none, create it, with its public key beside it."""
    if presence.exists(path):
        return OperatorKey.load(read_key_file(path))
    key = OperatorKey.generate(randomness, f"keystead {name}")
    disk = system.HostDisk(path.parent)
    disk.write(f"{service_names.OPERATOR_KEY_FILE}.pub", f"{key.public_key.to_line(f'keystead {name}')}\n".encode())
    disk.write(service_names.OPERATOR_KEY_FILE, key.dump())
    return key


def _ensure_root_credentials(
    plan: StartupPlan, location: RegionDirectory, randomness: Randomness
) -> endpoint.RootCredentials | None:
    """Return the root user's access key, creating it if this is the first region."""
    if not location.is_initial_region:
        return endpoint.read_credentials(Path(plan.data))
    credentials = CredentialStore(system.HostDisk(Path(service_names.AUTHENTICATION_SERVICE)), randomness)
    policies = (_ALLOW_DESCRIBE_DOMAIN_POLICY,) if plan.is_development else ()
    chosen = endpoint.read_chosen_credentials() if plan.is_development else None
    key = None if chosen is None else AccessKey(chosen.access_key_id, chosen.secret_access_key.encode())
    return endpoint.RootCredentials(*credentials.create_root_user(AccountId(plan.account_id), policies, key))


async def install_first_domain_token(network: Network, address: str, request: InstallDomainTokenRequest) -> None:
    """Have the coordinator install the first domain token, retrying until the coordinator has become the leader.

    The caller must set a timeout.
    """
    while True:
        try:
            await install_domain_token(network, address, request, timeout_seconds=None)
        except PeerUnavailable:
            # On a busy host, the coordinator may already listen before it has become the leader. Until then it closes
            # every connection.
            await asyncio.sleep(_INSTALL_RETRY_INTERVAL_SECONDS)
        else:
            return
