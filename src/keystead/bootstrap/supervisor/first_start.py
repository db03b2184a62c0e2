"""The first start of a region: creates its domain, and for the first region also the root user.

An interrupted first start is deleted and repeated. No data is lost, because nobody has credentials until it completes.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol

import msgspec

from keystead.core.domain import change_request, genesis
from keystead.core.domain.change_request import AddDomainKey, ApprovedRequest, ChangeRequest
from keystead.core.domain.genesis import Genesis, MemberSignature
from keystead.core.domain.quorum import ROUTINE, KOfOperators, RoutineRule, Rules
from keystead.core.domain.state import Member, Operator, Permission
from keystead.core.format_level import NEWEST
from keystead.core.ports import Clock, Network, Randomness
from keystead.core.protocols.coordination import sign_submission
from keystead.core.protocols.module_session import messages
from keystead.errors import ForbiddenError, FormatError, OperatorError, Refusal, RepositoryUnavailable
from keystead.host import endpoint, roles, supervised, system
from keystead.host.data_directory import DOMAIN, DataDirectory, Installation, Place
from keystead.host.operators import PERMISSIONS
from keystead.host.plan import Plan, Role
from keystead.identifiers import AccountId, DomainId
from keystead.persistence.domain_directory import GENESIS, publish_genesis
from keystead.persistence.domain_tokens import is_unused
from keystead.persistence.engine import display_name, opened, upgrade
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import IdentityPublic
from keystead.services.authentication.credentials import SealedCredentials
from keystead.transport.coordinator_client import install
from keystead.transport.module_client import ModuleClient, running

APPROVAL_LIFE: Final = 3_600_000
_OF_PEOPLE: Final = frozenset({Permission.GOVERN})
_PERMISSIONS: Final = {
    **{role: frozenset({permission}) for role, permission in PERMISSIONS.items()},
    # The first coordinator also rotates domain keys by itself, as far as the rules allow that.
    roles.COORDINATOR: frozenset({Permission.GOVERN, Permission.CARRY}),
}
_OF_ALL_REGIONS: Final = frozenset({roles.AUTHENTICATION, roles.CRYPTOGRAPHY})


class Founder(msgspec.Struct, frozen=True):
    """An operator listed in the genesis, with its private key."""

    name: str
    key: OperatorKey
    permissions: frozenset[Permission]

    def operator(self) -> Operator:
        """Return the operator as the genesis lists it."""
        return Operator.of(self.name, self.key.public, self.permissions)


async def found_domain(
    modules: Mapping[str, ModuleClient],
    founders: tuple[Founder, ...],
    pin: Callable[[DomainId], None],
    clock: Clock,
    randomness: Randomness,
    quorum: int | None = None,
) -> bytes:
    """Return a genesis that all modules and founders have signed, and that all modules have adopted.

    ``modules`` are clients of blank modules, by name. ``pin`` writes the domain ID into their configuration before they
    sign. ``quorum`` is the number of people who must sign a change; by default all of them.
    """
    members = [_member(name, await client.control(messages.Identify())) for name, client in modules.items()]
    body = genesis.encode_body(
        nonce=randomness.token(32),
        created=clock.now(),
        members=members,
        operators=[founder.operator() for founder in founders],
        rules=_rules(founders, quorum),
    )
    pin(genesis.domain_id(body))
    signed = Genesis(body, _founders_signatures(body, founders), ())
    signatures = [
        MemberSignature(member.id, _signature(await client.control(messages.SignGenesis(genesis.CODEC.encode(signed)))))
        for member, client in zip(members, modules.values(), strict=True)
    ]
    complete = Genesis(body, signed.operators, tuple(sorted(signatures, key=lambda signature: signature.member)))
    encoded = genesis.CODEC.encode(complete)
    genesis.verify_genesis(encoded)
    for client in modules.values():
        if not isinstance(await client.control(messages.AdoptGenesis(encoded)), messages.Ingested):
            raise FormatError("unexpected response from a module: it did not confirm that it adopted the genesis")
    return encoded


async def propose_first_key(
    module: ModuleClient, encoded_genesis: bytes, founders: tuple[Founder, ...], clock: Clock, randomness: Randomness
) -> bytes:
    """Have a module create domain token version 1, which adds the first domain key; return it for installation."""
    state = genesis.verify_genesis(encoded_genesis)
    request = change_request.CODEC.encode(
        ChangeRequest(state.domain, state.domain, AddDomainKey(), clock.now() + APPROVAL_LIFE, randomness.token(16))
    )
    approved = ApprovedRequest(
        request,
        tuple(
            change_request.sign(request, founder.operator().id, founder.key)
            for founder in founders
            if Permission.GOVERN in founder.permissions
        ),
    )
    answer = await module.control(messages.Propose(change_request.APPROVED_CODEC.encode(approved)))
    if not isinstance(answer, messages.Proposed):
        raise FormatError("unexpected response from the module: expected a domain token")
    return answer.token


def _rules(founders: tuple[Founder, ...], quorum: int | None) -> Rules:
    """Return the rules: constitutional changes need a quorum of human operators, routine ones any one governor."""
    governors = {founder.operator().id: founder for founder in founders if Permission.GOVERN in founder.permissions}
    people = tuple(sorted(id_ for id_, founder in governors.items() if founder.permissions == _OF_PEOPLE))
    everyone = KOfOperators(1, tuple(sorted(governors)))
    machines = len(governors) > len(people)
    return Rules(
        KOfOperators(quorum or len(people), people),
        tuple(RoutineRule(kind, everyone) for kind in sorted(ROUTINE)) if machines else (),
    )


def _member(name: str, answer: messages.Answer) -> Member:
    if not isinstance(answer, messages.PublicIdentity):
        raise FormatError("unexpected response from the module: expected its identity")
    return Member.of(name, IdentityPublic(ed25519=answer.ed25519, mldsa65=answer.mldsa65), answer.sealing, answer.slot)


def _signature(answer: messages.Answer) -> bytes:
    if not isinstance(answer, messages.Signed):
        raise FormatError("unexpected response from the module: expected its signature")
    return answer.signature


def _founders_signatures(body: bytes, founders: tuple[Founder, ...]) -> tuple[change_request.OperatorSignature, ...]:
    signatures = [genesis.sign_as_operator(body, founder.operator().id, founder.key) for founder in founders]
    return tuple(sorted(signatures, key=lambda signature: signature.operator))


class RunsRoles(Protocol):
    """Starts processes and keeps them running."""

    def add(self, role: Role, /) -> None:
        """Start a process."""


async def prepare_database(url: str, place: Place) -> None:
    """Create the schema in a region's database, and remove anything left by this region's interrupted first start.

    Raises ForbiddenError if another installation uses the database, and OperatorError if it is unusable.
    """
    founded = place.directory / DOMAIN / GENESIS
    try:
        unfinished = genesis.verify_genesis(founded.read_bytes()).domain_id if founded.exists() else None
        await upgrade(url)
        async with opened(url) as database:
            if not await is_unused(database, unfinished):
                raise ForbiddenError(f"{display_name(url)} has the keys of another service", "name an empty database")
    except (RepositoryUnavailable, Refusal) as error:
        raise OperatorError(f"cannot use {display_name(url)}: {error}", "check the database, and start again") from None


async def first_start(
    plan: Plan, place: Place, supervisor: RunsRoles, network: Network, randomness: Randomness
) -> Installation:
    """Create a region's domain, and leave its modules and coordinator running at domain version 1.

    The caller sets the timeout, because processes start slowly on a busy host.
    """
    modules = roles.first_modules(plan.modules)
    _start_modules(modules, plan, place, supervisor)
    absent = {
        roles.LINK: not plan.name,
        roles.STORAGE: not plan.lists_storage,
        roles.IDENTITY: not (plan.lists_identity and place.is_first),  # it serves all regions, like users and roles
    }
    people = plan.operators or {roles.PERSON: str(place.directory / roles.operator_key_file(roles.PERSON))}
    founders = (
        *(Founder(name, key_of_service(Path(file), name, randomness), _OF_PEOPLE) for name, file in people.items()),
        *(_founder(name, plan, place, randomness) for name in _PERMISSIONS if not absent.get(name)),
        *(
            Founder(host, key_of_service(roles.link_key_file(host), host, randomness), _PERMISSIONS[roles.LINK])
            for host in plan.hosts
        ),
    )
    clock = system.HostClock()
    clients = {
        f"{plan.name}-{name}".removeprefix("-"): ModuleClient(
            network, roles.address_at(place, name), randomness, deadline=None
        )
        for name in modules
    }
    async with running(*clients.values()):
        pinned: list[DomainId] = []

        def pin(domain: DomainId) -> None:
            pinned.append(domain)
            for name in modules:
                _pin(place, name, domain.hex())

        genesis = await found_domain(clients, founders, pin, clock, randomness, plan.quorum)
        publish_genesis(system.HostDisk(place.directory / DOMAIN, public=True), genesis)
        served = supervised.Served(place, pinned[0].hex(), modules, plan.repositories.get(place.region))
        supervisor.add(supervised.coordinator_role(served))
        token = await propose_first_key(next(iter(clients.values())), genesis, founders, clock, randomness)
        person = founders[0]
        request = sign_submission(token, person.operator().id, person.key)
        await install(network, roles.address_at(place, roles.COORDINATOR), request, deadline=None)
    directory = DataDirectory(Path(plan.data) / place.directory)
    credentials = _root_credentials(plan, place, randomness)
    if credentials is not None:
        endpoint.write_credentials(directory.path, credentials)
    if modules != roles.MODULES:
        roles.write_roster(directory.path, modules)
    installation = Installation(
        account_id=plan.account_id,
        region=place.region,
        domain=served.domain,
        repository=served.repository,
        format_level=NEWEST,
    )
    directory.complete(installation)
    return installation


async def start_blank_modules(
    plan: Plan, place: Place, supervisor: RunsRoles, network: Network, randomness: Randomness, *, domain: str
) -> dict[str, messages.PublicIdentity]:
    """Start the modules of a host that joins a domain, and return their public keys by name."""
    names = roles.first_modules(plan.modules)
    for name in names:
        _pin(place, name, domain)
    _start_modules(names, plan, place, supervisor)
    found = {}
    for name in names:
        client = ModuleClient(network, roles.address_at(place, name), randomness, deadline=None)
        async with running(client):
            found[name] = messages.expected(messages.PublicIdentity, await client.control(messages.Identify()))
    return found


def _start_modules(names: Sequence[str], plan: Plan, place: Place, supervisor: RunsRoles) -> None:
    for name, device in zip(names, plan.devices, strict=False):
        roles.use_device(place.directory / name, device)
    for name in names:
        for role in supervised.module_roles(name, plan, place):
            supervisor.add(role)


def _pin(place: Place, module: str, domain: str) -> None:
    """Record the only domain that a module will ever join."""
    file = place.directory / roles.pin_file(module)
    system.HostDisk(file.parent).write(file.name, domain.encode())


def _founder(name: str, plan: Plan, place: Place, randomness: Randomness) -> Founder:
    """Return a service with its operator key. A service that all regions share uses the first region's key."""
    path = roles.operator_key_file(name) if name in _OF_ALL_REGIONS else place.directory / roles.operator_key_file(name)
    # Other hosts know a link by the name of its host.
    known_as = plan.name if name == roles.LINK else name
    return Founder(known_as, key_of_service(path, name, randomness), _PERMISSIONS[name])


def key_of_service(path: Path, name: str, randomness: Randomness) -> OperatorKey:
    """Return the operator key in a file. If there is none, create it, with its public key beside it."""
    if path.exists():
        return OperatorKey.load(path.read_bytes())
    key = OperatorKey.generate(randomness, f"keystead {name}")
    disk = system.HostDisk(path.parent)
    disk.write(f"{roles.OPERATOR_KEY}.pub", f"{key.public.line(f'keystead {name}')}\n".encode())
    disk.write(roles.OPERATOR_KEY, key.dump())
    return key


def _root_credentials(plan: Plan, place: Place, randomness: Randomness) -> endpoint.RootCredentials | None:
    """Return the root user's access key, creating it if this is the first region."""
    if not place.is_first:
        return endpoint.read_credentials(Path(plan.data))
    credentials = SealedCredentials(system.HostDisk(Path(roles.AUTHENTICATION)), randomness)
    return endpoint.RootCredentials(*credentials.create_root(AccountId(plan.account_id)))
