"""A domain of real modules under a hostile coordinator, which replays every message that was ever sent.

It has the actions of ``tests/model/no_fork.py``, plus offers and the retirement and dropping of domain keys.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import product

from keystead.core.domain import succession
from keystead.core.domain.change_request import (
    APPROVED_REQUEST_CODEC,
    AbandonPendingDomainToken,
    AddDomainKey,
    ApprovedRequest,
    DomainChange,
    RemoveMember,
)
from keystead.core.domain.promise import get_members_needed_to_install_token
from keystead.core.domain.release import ProofOfAbandonedDomainToken, get_union_of_old_and_new_members
from keystead.core.domain.state import DomainState, SealingKeyStatus
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.messages import Request, Response
from keystead.errors import Refusal
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.services.security_module.membership.tokens import decrypt_domain_keys
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.simulated_host import PowerCut


class InvariantViolated(AssertionError):
    """An invariant does not hold."""


@dataclass
class TokenHistory:
    """One token, with every statement that was made about it."""

    token: bytes
    successor: VerifiedDomainToken
    predecessor: DomainState
    predecessor_hash: bytes
    promises: dict[ModuleId, bytes] = field(default_factory=dict)
    releases: dict[bytes, dict[ModuleId, bytes]] = field(default_factory=lambda: defaultdict(dict))
    """Releases by the request that abandons the token."""
    statements: dict[ModuleId, bytes] = field(default_factory=dict)
    imported_random_key: dict[ModuleId, set[bytes]] = field(default_factory=lambda: defaultdict(set))
    """The token's sealed random keys, by recipient module."""

    @property
    def new_members(self) -> frozenset[ModuleId]:
        """Return the modules that the token adds."""
        return self.successor.state.active_member_ids - self.predecessor.members_by_id.keys()


class AdversarialDomain:
    """Drives the founding modules, which have a domain key, and the modules that join later."""

    def __init__(self, founders: int = 3, seed: int = 0, kind: type[ModuleDomain] = ModuleDomain) -> None:
        self.domain = kind(founders, seed)
        self.domain.install_domain_key()
        self.destroyed: ModuleHost | None = None
        self.tokens: list[TokenHistory] = []
        self.requests: list[tuple[TokenHistory, bytes]] = []
        """The requests to abandon a token."""
        self.installed_by: dict[int, dict[bytes, set[str]]] = defaultdict(lambda: defaultdict(set))
        """The modules that ever installed a token, by version and token hash."""
        self.reached: dict[str, int] = {}
        self.observed_actions: set[str] = set()
        self._final: set[bytes] = set()
        self.is_ending = False
        """Whether the final phase has begun, in which no module is destroyed and the coordinator is honest."""
        self.check()

    @property
    def living_hosts(self) -> list[ModuleHost]:
        """Every module except the destroyed one."""
        return [host for host in self.domain.hosts if host is not self.destroyed]

    def join(self, name: str) -> None:
        """Give a blank module the genesis and the first token; it is not a member yet."""
        newcomer = type(self.domain.hosts[0])(name, self.domain, 1)
        newcomer.pinned = self.domain.state.domain_id
        position = self.domain.hosts[0].module.membership._state_store.record  # noqa: SLF001 - as a coordinator has it
        assert position is not None
        newcomer.call(messages.AdoptGenesis(position.genesis))
        newcomer.call(messages.Ingest(position.token, position.promises))
        self.domain.hosts.append(newcomer)

    def request_offer(self, host: ModuleHost, dropping: bytes = b"") -> bytes | None:
        """Return a module's offer for a token that drops this domain key, or None if it makes none."""
        answer = self.call(host, messages.MakeOffer(dropping))
        return answer.offer if isinstance(answer, messages.OfferResponse) else None

    def call(self, host: ModuleHost, request: Request) -> Response | None:
        """Return the response, or None if the power was cut and the module restarted."""
        try:
            return host.call(request)
        except PowerCut:
            self.observed_actions.add("power-cut")
            host.start()
            return None

    def propose(self, host: ModuleHost, change: DomainChange, *, asked: bool = True) -> TokenHistory | None:
        """Have a module create a token; without ``asked``, the request is a forgery that no quorum signed."""
        current = host.module.membership.installed_domain
        self.domain.founded = current.state, current.hash
        approved = self.domain.make_approved_request(change)
        answer = self.call(host, messages.Propose(approved if asked else _strip_signatures(approved)))
        if not isinstance(answer, messages.DomainTokenResponse):
            return None
        if not asked:
            raise InvariantViolated("a module created a token that no quorum approved")
        successor = succession.verify_next_domain_token(current.state, current.hash, answer.token, None)
        token_history = TokenHistory(answer.token, successor, current.state, current.hash)
        self.tokens.append(token_history)
        return token_history

    def promise(
        self,
        host: ModuleHost,
        token_history: TokenHistory,
        abandonment_proof: ProofOfAbandonedDomainToken | None = None,
    ) -> bool:
        """Request a promise, and keep it."""
        answer = self.call(host, messages.PromiseSuccessor(token_history.token, abandonment_proof))
        if isinstance(answer, messages.PromiseToInstallResponse):
            token_history.promises[host.module.identity.id] = answer.promise
            self.observed_actions.add("switch" if abandonment_proof else "promise")
        return isinstance(answer, messages.PromiseToInstallResponse)

    def abandon(self, token_history: TokenHistory, lost: tuple[ModuleId, ...] | None = None) -> bytes:
        """Return a quorum's request to abandon a token; by default it declares the destroyed module lost."""
        if lost is None:
            lost = () if self.destroyed is None else (self.destroyed.module.identity.id,)
        self.domain.founded = token_history.predecessor, token_history.predecessor_hash
        request = self.domain.make_approved_request(AbandonPendingDomainToken(token_history.successor.hash, lost))
        self.requests.append((token_history, request))
        return request

    def release(self, host: ModuleHost, token_history: TokenHistory, request: bytes) -> bool:
        """Request a release, and keep it."""
        answer = self.call(host, messages.ReleaseSuccessor(request))
        if isinstance(answer, messages.ConsentToAbandonResponse):
            token_history.releases[request][host.module.identity.id] = answer.release
            self.observed_actions.add("release")
        return isinstance(answer, messages.ConsentToAbandonResponse)

    def install(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Send a module all promises for a token, and another module's statement that it has installed it.

        A module that is a member neither before nor after gets only what every member has. It is never asked for a
        release, so it could be led to an abandoned token; but it holds no key and serves nobody.
        """
        if not self._may_receive_token(host, token_history):
            return False
        for statement in (*token_history.statements.values(), b""):
            answer = self.call(
                host, messages.Ingest(token_history.token, tuple(token_history.promises.values()), statement)
            )
            if isinstance(answer, messages.DomainTokenInstalledResponse):
                token_history.statements[host.module.identity.id] = answer.statement
                self.observed_actions.add("install")
                return True
        return False

    def send_altered(self, host: ModuleHost, token_history: TokenHistory, position: int) -> None:
        """Send a module a token with one byte changed; raises InvariantViolated if the module accepts it."""
        token = bytearray(token_history.token)
        token[position % len(token)] ^= 1
        altered = bytes(token)
        for request in (
            messages.PromiseSuccessor(altered),
            messages.Ingest(altered, tuple(token_history.promises.values())),
        ):
            if isinstance(
                self.call(host, request), messages.PromiseToInstallResponse | messages.DomainTokenInstalledResponse
            ):
                raise InvariantViolated(f"{host.name} accepted an altered token")

    def export_random_key(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Ask a module for a token's keys, for each module that has installed it; return whether it sent any."""
        for module, statement in token_history.statements.items():
            answer = self.call(host, messages.ExportRandomKey(statement))
            if isinstance(answer, messages.KeyForDomainTokenResponse):
                token_history.imported_random_key[module].add(answer.sealed)
                self.observed_actions.add("hand-over")
        return bool(token_history.imported_random_key)

    def send_domain_keys(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Send a module the keys of a token; return whether it starts to serve."""
        before = bool(host.module.membership.installed_domain.keys)
        for sealed in token_history.imported_random_key[host.module.identity.id]:
            self.call(host, messages.ImportRandomKey(sealed))
        return not before and bool(host.module.membership.installed_domain.keys)

    def _may_receive_token(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Whether a module may receive a token: always if it can abandon it, otherwise once no module will."""
        ids = get_union_of_old_and_new_members(token_history.predecessor, token_history.successor)
        if (
            host.module.identity.id in ids
            or token_history.successor.state.active_member_ids <= token_history.statements.keys()
        ):
            return True
        # A quorum can still abandon a token if it declares the only module that installed it lost.
        return self.is_ending and any(
            one.module.identity.id in ids and self._has_installed(one, token_history) for one in self.living_hosts
        )

    def _has_installed(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Whether a module has installed a token, even if it never reported that."""
        predecessors = {one.successor.hash: one.predecessor_hash for one in self.tokens}
        at = self._get_token_hash(host)
        while at != token_history.successor.hash and at in predecessors:
            at = predecessors[at]
        return at == token_history.successor.hash

    def list_abandonment_proofs(self, host: ModuleHost) -> list[ProofOfAbandonedDomainToken]:
        """Return every proof that the token which a module promised was abandoned."""
        promised = host.module.membership.pending_domain_token_hash
        return [
            ProofOfAbandonedDomainToken(token_history.token, request, tuple(token_history.releases[request].values()))
            for token_history, request in self.requests
            if token_history.successor.hash == promised and token_history.releases[request]
        ]

    def check(self) -> None:
        """Compare every living module with all earlier observations; raises InvariantViolated."""
        for host in self.living_hosts:
            current = host.module.membership.installed_domain
            version = current.state.version
            self.installed_by[version][current.hash].add(host.name)
            if any(
                one != current.hash and not self._was_lost_with_module(one, by)
                for one, by in self.installed_by[version].items()
            ):
                raise InvariantViolated(f"two parameter sets under version {version}")
            if version < self.reached.get(host.name, 0):
                raise InvariantViolated(f"{host.name} went back to version {version}")
            self.reached[host.name] = version
            held = {DomainKeyId(entry.id) for entry in current.state.domain_keys}
            if self._has_received_keys(host) and current.keys.keys() != held:
                raise InvariantViolated(f"{host.name} does not hold the domain keys of version {version}")

    def _was_lost_with_module(self, token: bytes, by: set[str]) -> bool:
        """Whether only the destroyed module had a token that a quorum then abandoned, knowing that it may be lost."""
        alone = self.destroyed is not None and by == {self.destroyed.name}
        return alone and any(token_history.successor.hash == token for token_history, _ in self.requests)

    def _has_received_keys(self, host: ModuleHost) -> bool:
        """Whether a module is a member and has the keys of the token that added it."""
        current, module = host.module.membership.installed_domain, host.module.identity.id
        if current.state.find_member(module) is None:
            return False
        let_in = [one for one in self.tokens if one.successor.hash == current.hash and module in one.new_members]
        return bool(current.keys) or not let_in

    def check_dropped_keys(self) -> None:
        """Try to open every token ever made with what modules still hold; raises InvariantViolated.

        Dropped domain keys must be gone everywhere, except at modules whose old sealing key the domain lists as
        outstanding.
        """
        states = [
            host.module.membership.installed_domain.state
            for host in self.living_hosts
            if not host.module.membership.has_no_domain
        ]
        state = max(states, key=lambda one: one.version)
        for host, dropped in product(self.living_hosts, state.dropped):
            holders = [
                one
                for one in state.list_recipients_of_domain_key(DomainKeyId(dropped.id))
                if one.module == host.member.id
            ]
            if all(one.fate in {SealingKeyStatus.RENEWED, SealingKeyStatus.DESTROYED} for one in holders):
                self._check_key_is_gone(host, dropped.id)

    def _check_key_is_gone(self, host: ModuleHost, dropped: bytes) -> None:
        for token_history in self.tokens:
            if any(
                entry.id == dropped for entry in token_history.successor.state.domain_keys
            ) and self.can_open_domain_keys(host, token_history):
                raise InvariantViolated(f"{host.name} still opens a token with a domain key that it dropped")
        self.observed_actions.add("closed")

    def can_open_domain_keys(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Whether a module can open the domain keys of a token with anything that it holds."""
        state_store = host.module.membership._state_store  # noqa: SLF001 - an attacker who stole the module would look here too
        given = token_history.imported_random_key[state_store.identity.id] | {b""}
        for key, imported_random_key in product((state_store.identity.sealing, state_store.offered_key), given):
            try:
                if key is not None:
                    decrypt_domain_keys(token_history.successor, state_store.identity.id, key, imported_random_key)
                    return True
            except Refusal:
                continue
        return False

    def drive_to_agreement(self) -> int:
        """Act as an honest coordinator and quorum until all modules have one version; return it.

        Raises InvariantViolated.
        """
        self.is_ending = True
        self._repeat_until_stable(self._advance_one_module)
        leader = max(
            filter(self._is_serving, self.living_hosts),
            key=lambda one: one.module.membership.installed_domain.state.version,
        )
        last = self.propose(leader, self._choose_last_change(leader))
        if last is None:
            raise InvariantViolated("no member can create a token any more")
        self._abandon_other_tokens(last)
        for host in self.living_hosts:
            if host.module.identity.id in get_members_needed_to_install_token(last.predecessor, last.successor):
                abandonment_proof = next(iter(self._list_final_proofs(host)), None)
                if not self.promise(host, last, abandonment_proof):
                    raise InvariantViolated(f"{host.name} cannot make a promise any more")
        self._repeat_until_stable(self._advance_one_module)
        self.check()
        behind = [
            host.name
            for host in self._list_possible_installers(last)
            if self._get_token_hash(host) != last.successor.hash
        ]
        if behind:
            raise InvariantViolated(f"{behind} did not install the last token")
        return last.successor.state.version

    def _list_final_proofs(self, host: ModuleHost) -> list[ProofOfAbandonedDomainToken]:
        return [one for one in self.list_abandonment_proofs(host) if one.approved in self._final]

    def _abandon_other_tokens(self, last: TokenHistory) -> None:
        """Have a quorum abandon every promised token but the last."""
        bound = {host.module.membership.pending_domain_token_hash for host in self.living_hosts} - {None}
        self._final.clear()
        for token_history in [one for one in self.tokens if one.successor.hash in bound]:
            if token_history.predecessor_hash != last.predecessor_hash:
                continue
            request = self.abandon(token_history)
            self._final.add(request)
            for host in self._list_possible_installers(token_history):
                # A module at another version has nothing to release, and nobody waits for it.
                if (
                    not self.release(host, token_history, request)
                    and self._get_token_hash(host) == token_history.predecessor_hash
                ):
                    raise InvariantViolated(f"{host.name} cannot release its promise")

    def _list_possible_installers(self, token_history: TokenHistory) -> list[ModuleHost]:
        ids = get_union_of_old_and_new_members(token_history.predecessor, token_history.successor)
        return [host for host in self.living_hosts if host.module.identity.id in ids]

    def _choose_last_change(self, leader: ModuleHost) -> DomainChange:
        lost = self.destroyed
        state = leader.module.membership.installed_domain.state
        if lost is not None and state.find_member(lost.module.identity.id) is not None:
            return RemoveMember(lost.module.identity.id, lost=True)
        return AddDomainKey()

    def _advance_one_module(self) -> bool:
        """Send every module whatever it accepts; return whether one advanced."""
        for host, token_history in product(self.living_hosts, self.tokens):
            if token_history.successor.hash == self._get_token_hash(host) and not self._is_serving(host):
                givers = [one for one in self.living_hosts if self._is_serving(one)]
                if any(
                    self.export_random_key(one, token_history) and self.send_domain_keys(host, token_history)
                    for one in givers
                ):
                    return True
        return any(
            self.install(host, token_history)
            for host in self.living_hosts
            for token_history in self.tokens
            if (token_history.predecessor_hash == self._get_token_hash(host) and token_history.promises)
            or self._is_unreported(host, token_history)
        )

    def _is_unreported(self, host: ModuleHost, token_history: TokenHistory) -> bool:
        """Whether a module installed a token but lost power before it responded."""
        return (
            token_history.successor.hash == self._get_token_hash(host)
            and host.module.identity.id not in token_history.statements
        )

    def _is_serving(self, host: ModuleHost) -> bool:
        return bool(host.module.membership.installed_domain.keys)

    def _get_token_hash(self, host: ModuleHost) -> bytes:
        return host.module.membership.installed_domain.hash

    def _repeat_until_stable(self, step: Callable[[], bool]) -> None:
        while step():
            pass


def _strip_signatures(approved: bytes) -> bytes:
    return APPROVED_REQUEST_CODEC.encode(ApprovedRequest(APPROVED_REQUEST_CODEC.decode(approved).request, ()))
