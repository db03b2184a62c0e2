"""A domain of real security modules in memory, with their disks, founders and front ends, connected by direct calls.

``ModuleDomain`` founds a domain as an installation does: a genesis signed by all operators, then version 1 with a
domain key. ``Peer`` is an operator's end of a connection to a module; ``FrontEnd`` has a session on one and sends
requests with proofs.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec

from keystead.core.domain import change_request, genesis, promise, succession
from keystead.core.domain.change_request import (
    AddDomainKey,
    ApprovedRequest,
    ChangeRequest,
    DomainChange,
    RetireDomainKey,
)
from keystead.core.domain.genesis import GenesisDocument, MemberSignature
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import DomainState, Member, MemberRole, Operator, Permission, derive_operator_id
from keystead.core.format_level import (
    MAX_SUPPORTED_FORMAT_LEVEL,
    RANDOM_BYTES_IN_CONNECTION_NONCE,
    build_nonce_with_format_level,
)
from keystead.core.keys.record import KeyRecord, KeyTransaction, apply_key_change
from keystead.core.ports import Buffer, Channel, Disk
from keystead.core.protocols.module_session import handshake, messages
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import ErrorResponse, Request, Response
from keystead.core.protocols.module_session.operator_connection import (
    ConnectionEvent,
    ControlReplyReceived,
    DecryptedResponse,
    OperatorSideConnection,
    RequestRejectedByModule,
)
from keystead.core.protocols.module_session.rewrapping import (
    KeyRewrapResult,
    WrappedKeyRecord,
    decode_rewrap_response,
    encode_rewrap_request,
)
from keystead.core.protocols.module_session.work import (
    UNCONFIRMED_MATERIAL_ERROR_CODE,
    RequestFrame,
    WorkItem,
    WorkItemResult,
    decode_response_frame,
    encode_request_frame,
    pack_requests_into_frame,
)
from keystead.core.protocols.proof import PROOF_LIFETIME_MS, Claims, derive_authentication_mac_key
from keystead.errors import Refusal
from keystead.identifiers import AccountId, DomainId, DomainKeyId, KeyId, ModuleId, Region, root_arn
from keystead.persistence.domain.domain_directory import DomainTokenFiles, publish_genesis_document
from keystead.primitives.digest import sha256
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import IdentityPublicKey
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.module import OperatingSystemInterfaces, SecurityModule, TrustAnchors
from keystead.services.security_module.server import ModuleHandler
from keystead.services.security_module.state.root_slot import RootSecretsInFiles, RootSlot
from keystead.services.security_module.state.store import open_state_store
from tests.simulators.policies import make_shreddable_policy
from tests.simulators.proofs import ClaimsProver, list_existing_principals
from tests.simulators.signers import Signer
from tests.simulators.simulated_host import MemoryDisk, MemoryLog, SeededRandomness, SettableClock

ACCOUNT = AccountId("111122223333")
REGION = Region("eu-central-1")
SHREDDABLE_POLICY = make_shreddable_policy(ACCOUNT)


@dataclass
class LogLines:
    """Collects the lines of a log."""

    lines: list[bytes] = field(default_factory=list)

    def write(self, line: bytes, /) -> None:
        """Add a line."""
        self.lines.append(line)

    def find_events(self, name: str) -> list[dict[str, Any]]:
        """Return the events with this name."""
        return [event for event in map(json.loads, self.lines) if event["event"] == name]


@dataclass
class PinnedDomains:
    """The domains of other regions that the modules' configuration pins."""

    domain: ModuleDomain

    def get_domain_state(self, region: Region) -> DomainState | None:
        """Return the newest state of the domain pinned for a region."""
        return self.domain.others[region].state if region in self.domain.others else None

    def is_region_untrusted(self, region: Region) -> bool:
        """Whether no domain is pinned for a region."""
        return region not in self.domain.others


def publish(disk: Disk, version: int, token: bytes, promises: Iterable[bytes]) -> None:
    """Publish an installed token with its promises."""
    DomainTokenFiles(disk).write_installed_domain_token(
        version, token, {ModuleId(promise.PROMISE_CODEC.decode(one).member): one for one in promises}
    )


class ModuleHost:
    """The host of one module, with a disk that outlives the module."""

    def __init__(self, name: str, domain: ModuleDomain, seed: int) -> None:
        self.name = name
        self.domain = domain
        self.randomness = SeededRandomness(seed, name)
        self.disk = MemoryDisk(SeededRandomness(seed, f"{name} disk"))
        self.log = MemoryLog()
        self.pinned: DomainId | None = None
        self.event_log = LogLines()
        self.halted = 0
        self.level = MAX_SUPPORTED_FORMAT_LEVEL
        """The format level that a coordinator sends to the module when it starts; None if no coordinator runs."""
        self.start()

    def start(self) -> None:
        """Start the module on its disk."""
        self.log = MemoryLog(self.log.files)
        state_store = open_state_store(self.open_root_slot(), self.disk, self.randomness)
        clock = self.domain.clock
        self.module = SecurityModule(
            state_store,
            lambda: self.pinned,
            OperatingSystemInterfaces(clock, self.randomness, self.log, self.halt),
            EventLog(self.event_log, clock),
            trust_anchors=TrustAnchors(key_stores=self.domain.key_stores, partners=PinnedDomains(self.domain)),
        )
        if self.level is not None:
            self.module.vault.permitted_level.raise_to(self.level)
        self.module.resume()

    def open_root_slot(self) -> RootSlot:
        """Return the root slot with the module's root secrets."""
        return RootSecretsInFiles(self.disk, self.randomness)

    def halt(self) -> None:
        """Called by the module when it cannot continue."""
        self.halted += 1

    def connect_operator(self) -> OperatorPeer:
        """Connect to the module."""
        return OperatorPeer(ModuleHandler(self.module))

    def call(self, request: Request) -> Response:
        """Make one call on a connection of its own."""
        return self.connect_operator().call(request)

    @property
    def member(self) -> Member:
        """The module as a genesis lists it."""
        answer = self.call(messages.Identify())
        assert isinstance(answer, messages.ModulePublicKeysResponse)
        return Member.from_public_keys(
            self.name, IdentityPublicKey(answer.ed25519, answer.mldsa65), answer.sealing, answer.slot
        )


class Handler(Protocol):
    """The module's end of a connection."""

    def on_channel_open(self, channel: Channel) -> None:
        """Receive the channel for responses."""

    def on_channel_message(self, message: Buffer) -> None:
        """Handle a message; the response is sent before this returns."""

    def on_channel_close(self) -> None:
        """Handle the end of the connection."""


class OperatorPeer:
    """An operator's end of a connection to a module, in the same thread."""

    def __init__(self, handler: Handler) -> None:
        self.connection = OperatorSideConnection()
        self.handler = handler
        self.heard: list[ConnectionEvent] = []
        self.raw: list[bytes] = []
        self.refused: list[Refusal] = []
        self.open = True
        handler.on_channel_open(self)

    def send(self, message: Buffer) -> None:
        """Receive a message from the module."""
        self.raw.append(bytes(message))
        try:
            self.heard.append(self.connection.receive(bytes(message)))
        except Refusal as refusal:
            self.refused.append(refusal)

    def close(self) -> None:
        """Called when the module closes the connection."""
        if self.open:
            self.open = False
            self.handler.on_channel_close()

    def call(self, request: Request) -> Response:
        """Return the response to a call."""
        self.handler.on_channel_message(self.connection.encode_call(request))
        answered = self.heard[-1]
        assert isinstance(answered, ControlReplyReceived)
        return answered.response

    def attach(self, session: Session, client_nonce: bytes) -> Response:
        """Return the response to Attach."""
        self.handler.on_channel_message(self.connection.attach_session(session, client_nonce))
        answered = self.heard[-1]
        assert isinstance(answered, ControlReplyReceived)
        return answered.response

    def exchange(self, frame: bytes) -> bytes | ErrorResponse:
        """Return the content of the response to a frame, or the error response."""
        self.handler.on_channel_message(frame)
        match self.heard[-1]:
            case DecryptedResponse(content):
                return bytes(content)
            case RequestRejectedByModule(refusal):
                return refusal
            case other:
                raise AssertionError(other)


class ModuleDomain:
    """The modules of a domain and the operators who found it."""

    def __init__(
        self, modules: int = 2, seed: int = 0, host: type[ModuleHost] = ModuleHost, region: Region = REGION
    ) -> None:
        self.clock = SettableClock()
        self.randomness = SeededRandomness(seed, "domain")
        self.keys = {
            name: OperatorKey.generate(self.randomness, name)
            for name in ("officer", "carrier", "front-end", "other-front-end", "voucher")
        }
        permissions = {
            "officer": Permission.GOVERN,
            "carrier": Permission.CARRY,
            "front-end": Permission.SERVE,
            "other-front-end": Permission.SERVE,
            "voucher": Permission.VOUCH,
        }
        self.operators = {
            name: Operator.from_public_key(name, self.keys[name].public_key, frozenset((permissions[name],)))
            for name in self.keys
        }
        self.founded: tuple[DomainState, bytes] | None = None
        self.tokens: list[bytes] = []
        """The installed tokens, in order."""
        self.promised: list[tuple[bytes, ...]] = []
        """The promises with which each token was installed."""
        self.key_stores = ()
        """The public keys of the key store services that modules trust from their next start."""
        self.region = region
        self.others: dict[Region, ModuleDomain] = {}
        """The domains of other regions that every module's configuration pins."""
        self.recovery: set[str] = set()
        """Names of modules that are founded as recovery members."""
        self.hosts = [host(f"module-{number + 1}", self, seed) for number in range(modules)]

    def install_genesis(self) -> ModuleDomain:
        """Install version 0 on every module."""
        officer = self.operators["officer"].id
        body = genesis.encode_body(
            nonce=self.randomness.generate_bytes(32),
            created=self.clock.now(),
            members=[self._make_member(host) for host in self.hosts],
            operators=self.operators.values(),
            rules=QuorumRules(OperatorThreshold(1, (officer,))),
        )
        operator_signatures = [
            genesis.sign_genesis_document_as_operator(body, self.operators[name].id, key)
            for name, key in self.keys.items()
        ]
        signed = GenesisDocument(body, tuple(sorted(operator_signatures, key=lambda one: one.operator)), ())
        self.drafted = genesis.GENESIS_DOCUMENT_CODEC.encode(signed)
        member_signatures = []
        for host in self.hosts:
            host.pinned = genesis.compute_domain_id(body)
            answer = host.call(messages.SignGenesis(self.drafted))
            assert isinstance(answer, messages.GenesisSignatureResponse), answer
            member_signatures.append(MemberSignature(host.member.id, answer.signature))
        self.genesis = genesis.GENESIS_DOCUMENT_CODEC.encode(
            GenesisDocument(body, signed.operators, tuple(sorted(member_signatures, key=lambda one: one.member)))
        )
        for host in self.hosts:
            answer = host.call(messages.AdoptGenesis(self.genesis))
            assert isinstance(answer, messages.DomainTokenInstalledResponse), answer
        self.founded = genesis.verify_genesis_document(self.genesis), genesis.compute_domain_id(body)
        return self

    def _make_member(self, host: ModuleHost) -> Member:
        role = MemberRole.RECOVERY if host.name in self.recovery else MemberRole.ACTIVE
        return msgspec.structs.replace(host.member, role=role)

    def install_domain_key(self) -> ModuleDomain:
        """Install a domain key; found the domain first if necessary."""
        if self.founded is None:
            self.install_genesis()
        self.install(self.propose(AddDomainKey()))
        return self

    @property
    def state(self) -> DomainState:
        """The installed domain state."""
        assert self.founded is not None
        return self.founded[0]

    @property
    def hash(self) -> bytes:
        """The hash of the installed token."""
        assert self.founded is not None
        return self.founded[1]

    def make_approved_request(self, change: DomainChange, *signers: str) -> bytes:
        """Return a request for this change, signed by a quorum or by the operators named."""
        expires = self.clock.now() + 3_600_000
        nonce = self.randomness.generate_bytes(16)
        request = change_request.CODEC.encode(ChangeRequest(self.state.domain, self.hash, change, expires, nonce))
        signatures = [
            change_request.sign_request(request, self.operators[name].id, self.keys[name])
            for name in signers or ("officer",)
        ]
        return change_request.APPROVED_REQUEST_CODEC.encode(ApprovedRequest(request, tuple(signatures)))

    def propose(self, change: DomainChange) -> bytes:
        """Return the token that the first module makes for a change."""
        answer = self.hosts[0].call(messages.Propose(self.make_approved_request(change)))
        assert isinstance(answer, messages.DomainTokenResponse), answer
        return answer.token

    def collect_install_promises(self, token: bytes) -> tuple[bytes, ...]:
        """Return every module's promise."""
        given = []
        for host in self.hosts:
            if host.name in self.recovery:
                continue
            answer = host.call(messages.PromiseSuccessor(token))
            assert isinstance(answer, messages.PromiseToInstallResponse), answer
            given.append(answer.promise)
        return tuple(given)

    def install(self, token: bytes) -> None:
        """Install a token on every module."""
        promises = self.collect_install_promises(token)
        for host in self.hosts:
            answer = host.call(messages.Ingest(token, promises))
            assert isinstance(answer, messages.DomainTokenInstalledResponse), answer
        successor = succession.verify_next_domain_token(self.state, self.hash, token, None)
        self.founded = successor.state, successor.hash
        self.tokens.append(token)
        self.promised.append(promises)

    def publish(self, disk: Disk, version: int) -> None:
        """Publish a version as a coordinator does; version 0 is the genesis."""
        if version == 0:
            publish_genesis_document(disk, self.genesis)
        else:
            publish(disk, version, self.tokens[version - 1], self.promised[version - 1])

    def change(self, requested: DomainChange) -> None:
        """Install a change on every module."""
        self.install(self.propose(requested))

    def collect_offers(self, dropping: bytes = b"") -> tuple[bytes, ...]:
        """Return every module's offer for a token that drops this key, ordered as in a drop."""
        made = {}
        for host in self.hosts:
            answer = host.call(messages.MakeOffer(dropping))
            assert isinstance(answer, messages.OfferResponse), answer
            made[host.module.identity.id] = answer.offer
        return tuple(offer for _, offer in sorted(made.items()))

    def replace_and_retire_domain_key(self) -> DomainKeyId:
        """Add a domain key, retire the previous one long enough for it to be dropped, and return it."""
        old = self.state.newest_key_id
        self.change(AddDomainKey())
        self.change(RetireDomainKey(old))
        self.clock.time += self.state.parameters.retirement_ms
        return old

    def rewrap_record(self, record: KeyRecord) -> KeyRewrapResult:
        """Return a record as the first module rewraps it."""
        peer = self.hosts[0].connect_operator()
        assert isinstance(
            peer.attach(self.negotiate_session("carrier"), self.randomness.generate_bytes(16)), messages.AttachResponse
        )
        content = peer.exchange(
            peer.connection.seal_request(encode_rewrap_request((WrappedKeyRecord(record.head, record.tokens),)))
        )
        assert isinstance(content, bytes)
        (outcome,) = decode_rewrap_response(content).outcomes
        return outcome

    def negotiate_session(self, name: str, host: int = 0) -> Session:
        """Negotiate an operator's session on one module."""
        peer = self.hosts[host].connect_operator()
        return self.negotiate_session_on(peer, name)

    def negotiate_session_on(self, peer: OperatorPeer, name: str) -> Session:
        """Negotiate a session on this connection."""
        greeting = peer.connection.greeting
        assert greeting is not None
        key = self.keys[name]
        ephemeral = RecipientKey.generate(self.randomness)
        nonce = self.randomness.generate_bytes(16)
        offer = handshake.create_hello(
            key, derive_operator_id(key.public_key), self.state.domain_id, greeting, ephemeral, nonce, self.clock.now()
        )
        answer = peer.call(messages.Negotiate(offer.hello))
        assert isinstance(answer, messages.SessionResponse), answer
        members = {member.id: member.ed25519 for member in self.state.members}
        return offer.verify_response(answer.accept, members, self.clock.now())


class FrontEnd:
    """A front end with a session on one module, an authentication service that makes its proofs, and a repository."""

    def __init__(self, domain: ModuleDomain, host: int = 0, name: str = "front-end") -> None:
        self.domain = domain
        self.name = name
        self.session = domain.negotiate_session(name, host)
        self.voucher = domain.negotiate_session("voucher", host)
        self.records: dict[KeyId, KeyRecord] = {}
        self.confirms_new_material = True
        """Whether to confirm new key material when a module asks, and submit again, as a real front end does."""
        self.peer = self.connect(host)
        derived = bytearray(32)
        derive_authentication_mac_key(self.voucher.key.view, derived)
        self.prover = ClaimsProver(derived)

    def connect(self, host: int) -> OperatorPeer:
        """Attach the session to a module of the domain."""
        peer = self.domain.hosts[host].connect_operator()
        nonce = build_nonce_with_format_level(
            self.domain.randomness.generate_bytes(16)[:RANDOM_BYTES_IN_CONNECTION_NONCE]
        )
        answer = peer.attach(self.session, nonce)
        assert isinstance(answer, messages.AttachResponse), answer
        return peer

    def make_claims(self, action: str, body: bytes, **changed: Any) -> Claims:
        """Return the claims of a request by the account's root user; every principal that the request names exists."""
        now = self.domain.clock.now()
        fields: dict[str, Any] = {
            "id": self.domain.randomness.generate_bytes(16),
            "principal": root_arn(ACCOUNT),
            "account": ACCOUNT,
            "region": self.domain.region,
            "action": action,
            "body": sha256(body),
            "audience": self.session.operator,
            "issued": now,
            "expires": now + PROOF_LIFETIME_MS,
            "context": {"aws:sourceip": "192.0.2.1"},
            "existing_principals": list_existing_principals(action, body),
        }
        return Claims(**fields | changed)

    def make_work_item(
        self, action: str, body: bytes, *records: KeyRecord, signer: Signer | None = None, **changed: Any
    ) -> WorkItem:
        """Return an item with a valid proof, and with the signature of a client that makes one for modules."""
        claims = self.make_claims(action, body, **changed)
        signature = b"" if signer is None else signer.sign(action, claims.body, claims.issued, claims.region)
        return WorkItem(self.prover.prove(claims, signature), body, records)

    def submit(self, *items: WorkItem, voucher: bytes | None = None) -> tuple[WorkItemResult, ...]:
        """Return the outcomes of a frame of these items; changes are applied."""
        made_by = self.voucher.operator_key_token if voucher is None else voucher
        outcomes = self._exchange_frame(items, made_by)
        waiting = [index for index, outcome in enumerate(outcomes) if outcome.code == UNCONFIRMED_MATERIAL_ERROR_CODE]
        if waiting and self.confirms_new_material:
            again = [items[index] for index in waiting]
            self.announce_written_metadata(*{record.head: None for item in again for record in item.keys})
            retried = dict(zip(waiting, self._exchange_frame(again, made_by), strict=True))
            outcomes = tuple([retried.get(index, outcome) for index, outcome in enumerate(outcomes)])
        for outcome in outcomes:
            if outcome.change is not None:
                self.apply(outcome.change)
        return outcomes

    def _exchange_frame(self, items: Iterable[WorkItem], voucher: bytes) -> tuple[WorkItemResult, ...]:
        work = pack_requests_into_frame([(item, voucher) for item in items])
        answer = self.peer.exchange(self.peer.connection.seal_request(encode_request_frame(work)))
        assert isinstance(answer, bytes), answer
        return decode_response_frame(answer).outcomes

    def announce_written_metadata(self, *heads: bytes) -> None:
        """Notify the module of the metadata records that were written."""
        content = encode_request_frame(RequestFrame((), tuple([KeyRecord(head, {}, {}) for head in heads]), ()))
        assert isinstance(self.peer.exchange(self.peer.connection.seal_request(content)), bytes)

    def report_change_result(self, ticket: str, code: str) -> Response:
        """Report the result of a change to the module."""
        return self.peer.call(messages.ReportChangeResult(ticket, code))

    def apply(self, change: KeyTransaction) -> None:
        """Write a module's changes to the repository."""
        for key in change.keys:
            self.records[key.key_id] = apply_key_change(self.records.get(key.key_id, KeyRecord(b"", {}, {})), key)

    def submit_one(self, action: str, body: bytes, *records: KeyRecord, **changed: Any) -> WorkItemResult:
        """Return the outcome of one item in a frame of its own."""
        (outcome,) = self.submit(self.make_work_item(action, body, *records, **changed))
        return outcome

    def call_successfully(
        self, action: str, members: dict[str, Any], *records: KeyRecord, **changed: Any
    ) -> dict[str, Any]:
        """Return the response to a request that must succeed."""
        outcome = self.submit_one(action, json.dumps(members).encode(), *records, **changed)
        assert outcome.code == "", (outcome.code, outcome.message)
        answer: dict[str, Any] = json.loads(bytes(outcome.body))
        return answer

    def create_confirmed(self) -> KeyId:
        """Create a key and confirm its material, so that its first use takes only one frame."""
        key = self.create()
        self.announce_written_metadata(self.records[key].head)
        return key

    def create(self, **members: Any) -> KeyId:
        """Create a key."""
        return KeyId(self.call_successfully("CreateKey", members)["KeyMetadata"]["KeyId"])
