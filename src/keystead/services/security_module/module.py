"""Wires together the parts of one running security module. All connections share this instance."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.audit.breaks import read_restore_time
from keystead.core.audit.writing import AuditTrail
from keystead.core.domain.state import Permission
from keystead.core.operations.key_store_port import UnconfiguredKeyStoreClient
from keystead.core.operations.recipients import RecipientVerifier, RejectAllAttestationVerifier
from keystead.core.operations.table import OPERATIONS_THAT_NEED_CONFIRMATION
from keystead.core.ports import AppendOnlyLog, Buffer, Clock, Randomness
from keystead.core.protocols.event_counts import SIGNED_COUNT_QUERY_CODEC, CountPermit, CountQuery
from keystead.core.protocols.event_lookup import (
    LOOKUP_AUTHORIZATION_CODEC,
    EventPageRequest,
    LookupPermit,
)
from keystead.core.protocols.module_session.connection import ModuleSideConnection
from keystead.core.protocols.module_session.messages import NONCE_BYTES, Greeting
from keystead.core.protocols.module_session.rewrapping import (
    DomainKeyUsage,
    encode_domain_key_usage_response,
    validate_request_for_usage_counts,
)
from keystead.errors import DeviceUnavailable, NotAMember, NotWrittenDown, Refusal
from keystead.identifiers import DomainId, OperatorId
from keystead.primitives.openssh import OperatorPublicKey
from keystead.services.security_module.device import HsmKeyHandle
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.key_stores import AuthenticatedKeyStoreClient
from keystead.services.security_module.membership.domain_keys import DomainKeys
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.membership.tokens import DomainStateWithKeys, wipe_domain_keys
from keystead.services.security_module.replication import (
    EmptyRegionDirectory,
    ModuleReplicationMessenger,
    TrustedRegionDirectory,
)
from keystead.services.security_module.requests.frame import RequestExecutor
from keystead.services.security_module.requests.records import RollbackGuard
from keystead.services.security_module.requests.rewrapping import RecordRewrapper
from keystead.services.security_module.requests.sessions import SessionManager
from keystead.services.security_module.requests.stages import ExternalPartyInterfaces
from keystead.services.security_module.state.store import ModuleIdentity, StateStore
from keystead.services.security_module.vault.hsm_keys import HsmKeys
from keystead.services.security_module.vault.rsa_keys import RsaKeys
from keystead.services.security_module.vault.vault import DomainVault


class TrustAnchors(msgspec.Struct, frozen=True, kw_only=True):
    """The parties outside its domain that the module trusts. Only its own configuration can add to them."""

    attestation: RecipientVerifier = RejectAllAttestationVerifier()
    """Verifies the attestation documents of recipients."""
    key_stores: tuple[OperatorPublicKey, ...] = ()
    """Public keys of key store services."""
    partners: TrustedRegionDirectory = EmptyRegionDirectory()
    """Domains of other regions."""


NO_TRUST_ANCHORS: Final = TrustAnchors()


class OperatingSystemInterfaces(msgspec.Struct, frozen=True):
    """The services of the operating system that the module uses."""

    clock: Clock
    randomness: Randomness
    log: AppendOnlyLog
    """Storage of the audit trail."""
    halt: Callable[[], None]
    """Ends the process. Called after a failed write, when the module cannot know what has reached the disk."""
    is_in_emergency_mode: Callable[[], bool] = lambda: False


class SecurityModule:
    """The domain keys of the installed domain, and the components that use them. Owned by the event loop."""

    def __init__(
        self,
        state_store: StateStore,
        pin: Callable[[], DomainId | None],
        host: OperatingSystemInterfaces,
        event_log: EventLog,
        rsa_keys: RsaKeys | None = None,
        trust_anchors: TrustAnchors = NO_TRUST_ANCHORS,
    ) -> None:
        """Construct the components. Call ``resume`` next, to install the domain that is stored on disk."""
        self._state_store = state_store
        self.clock = host.clock
        self.randomness = randomness = host.randomness
        self.event_log = event_log
        self.halt = host.halt
        self.incarnation = randomness.generate_bytes(NONCE_BYTES)
        self.domain_keys = DomainKeys(randomness)
        self.hsm_keys = HsmKeys(self.domain_keys, self.identity.device, self.identity.id)
        self.vault = DomainVault(self.domain_keys, randomness, rsa_keys or RsaKeys(), self.hsm_keys)
        self.sessions = SessionManager(self.domain_keys, randomness)
        services = trust_anchors.key_stores
        key_stores = (
            AuthenticatedKeyStoreClient(self.identity.id, self.identity.signing, services)
            if services
            else UnconfiguredKeyStoreClient()
        )
        self.replication_messages = ModuleReplicationMessenger(
            lambda: self.identity, self.vault, trust_anchors.partners
        )
        self.restore_time = read_restore_time(host.log.parent, host.clock.now())
        self.trail = AuditTrail(
            host.log,
            self.identity.signing,
            self.vault.permitted_level,
            OPERATIONS_THAT_NEED_CONFIRMATION,
            host.clock.now(),
        )
        self.executor = RequestExecutor(
            self.vault,
            self.sessions,
            event_log,
            ExternalPartyInterfaces(
                trust_anchors.attestation, key_stores, self.replication_messages, self._sign_event_query_authorization
            ),
            self.trail,
            host.clock,
            RollbackGuard(host.is_in_emergency_mode),
        )
        self.executor.dependencies.restore_time = self.restore_time
        self.rewrapping = RecordRewrapper(self.vault, self.executor.rollback_guard)
        self.operators: dict[OperatorId, bytes] = {}
        """Ed25519 public keys of the installed operators."""
        self.serve_operators: frozenset[OperatorId] = frozenset()
        """Operators with the SERVE permission, which may submit customers' requests."""
        self.carry_operators: frozenset[OperatorId] = frozenset()
        """Operators with the CARRY permission, which may have key records re-encrypted under the newest domain key."""
        self.client_levels: dict[ModuleSideConnection, tuple[OperatorId, int]] = {}
        """For each connection with a session: its operator, and the newest format level that the client can read."""
        self._is_serving_member = False
        """Whether the module is an active member and holds domain keys."""
        self.device_problem = ""
        """Why the domain keys in the module's device are currently unusable; empty if they are usable."""
        self.trail_signed_at_ms = 0
        """When the whole audit trail was last signed, in milliseconds since the Unix epoch; 0 if never."""
        self.membership = Membership(state_store, pin, randomness, self._apply_new_domain_state)

    @property
    def identity(self) -> ModuleIdentity:
        """The module's private keys. Its decryption (sealing) key is replaced when a domain key is destroyed."""
        return self._state_store.identity

    @property
    def is_in_service(self) -> bool:
        """Whether the module is an active member and can use the domain keys."""
        return self._is_serving_member and not self.device_problem

    def _sign_event_query_authorization(self, wanted: EventPageRequest | CountQuery, expires: int) -> bytes:
        module, sign = self.identity.id, self.identity.signing.sign_ed25519
        if isinstance(wanted, CountQuery):
            return SIGNED_COUNT_QUERY_CODEC.encode(CountPermit(module, expires, wanted), sign)
        return LOOKUP_AUTHORIZATION_CODEC.encode(LookupPermit(module, expires, wanted), sign)

    def report_device_failure(self, reason: str) -> None:
        """Take the module out of service until its HSM responds again.

        Does nothing if the module does not keep its domain keys in an HSM.
        """
        if self.identity.device is not None:
            self.device_problem = reason
            self.event_log.log_throttled("device failed", reason=reason)

    def probe_device(self) -> None:
        """Put the module back in service if its device responds again."""
        if self.device_problem and not self.membership.has_no_domain:
            with suppress(Refusal):
                for key in self.membership.installed_domain.keys.values():
                    if isinstance(key, HsmKeyHandle):
                        key.compute_hmac(b"")
                self.device_problem = ""
                self.event_log.log("device answers")

    def require_ready_to_serve(self) -> None:
        """Raise NotAMember or DeviceUnavailable unless the module is in service. Clients then try another module."""
        if self.device_problem:
            raise DeviceUnavailable(self.device_problem)
        if not self.is_in_service:
            raise NotAMember("the module is not an active member of the domain")

    def check_old_root_secrets_are_erased(self) -> None:
        """Raise NotShredded if a copy of a replaced root secret may still exist in another process.

        Such a copy could decrypt old versions of the module's state file.
        """
        self._state_store.check_old_root_secrets_are_erased()

    def resume(self) -> None:
        """Reload the domain's state and keys from the module's state file after a restart; raises OperatorError."""
        self.membership.install_stored_token()
        self.settle_changes()

    def settle_changes(self) -> None:
        """Record which changes were confirmed, and which were not in time. If the disk fails, the next call retries."""
        try:
            self.executor.unconfirmed_changes.settle(self.clock.now())
        except NotWrittenDown as refusal:
            self.event_log.log_throttled("results of changes not recorded", reason=str(refusal))

    def sign_audit_trail(self) -> None:
        """Sign and inspect the audit trail. If the disk fails, log it; the next call tries again."""
        try:
            self.trail.sign()
            self.trail_signed_at_ms = self.clock.now()
        except NotWrittenDown as refusal:
            self.event_log.log_throttled("audit trail not signed", reason=str(refusal))
        self.inspect_audit_trail()

    def inspect_audit_trail(self) -> None:
        """Look for removed and damaged audit files, and log them."""
        try:
            self.trail.inspect()
        except NotWrittenDown as refusal:
            self.event_log.log_throttled("audit trail not inspected", reason=str(refusal))
        if self.trail.breaks.unacknowledged_count:
            self.event_log.log_throttled("audit trail broken", reason="see keystead audit verify")

    def close(self) -> None:
        """Sign the audit trail and wipe the domain keys."""
        self.settle_changes()
        self.sign_audit_trail()
        self.domain_keys.replace_keys({}, None, frozenset())
        if not self.membership.has_no_domain:
            wipe_domain_keys(self.membership.installed_domain.keys.values())

    def build_first_handshake_message(self) -> Greeting:
        """Return the first message of a connection, which identifies this module and its installed domain token."""
        current = None if self.membership.has_no_domain else self.membership.installed_domain
        return Greeting(
            module=self.identity.id,
            incarnation=self.incarnation,
            connection_nonce=self.randomness.generate_bytes(NONCE_BYTES),
            domain=None if current is None else current.state.domain_id,
            version=0 if current is None else current.state.version,
            token_hash=None if current is None else current.hash,
            promised=self.membership.pending_domain_token_hash,
        )

    def report_domain_key_usage(self, content: Buffer) -> bytearray:
        """Return how often each domain key was used, as an encoded response; raises FormatError."""
        validate_request_for_usage_counts(content)
        operations, refusals = self.domain_keys.operation_counts, self.domain_keys.refusal_counts
        domain_keys = sorted(operations.keys() | refusals.keys())
        return bytearray(
            encode_domain_key_usage_response(
                tuple(
                    [
                        DomainKeyUsage(domain_key, operations[domain_key], refusals.get(domain_key, 0))
                        for domain_key in domain_keys
                    ]
                )
            )
        )

    def _apply_new_domain_state(self, current: DomainStateWithKeys) -> None:
        state = current.state
        serving = self._is_serving_member = self.identity.id in state.active_member_ids and bool(current.keys)
        # A removed member stops using the domain keys at once, and cached keys and sessions of the old state are
        # dropped.
        self.domain_keys.replace_keys(
            current.keys if serving else {}, state.newest_key_id if serving else None, state.retired_key_ids
        )
        self.vault.clear_caches()
        self.hsm_keys.set_modules_with_hsms([member.id for member in state.members if member.hsm_rsa_modulus])
        self.sessions.set_domain_state(state)
        self.executor.set_domain_state(state)
        self.replication_messages.set_domain_state(state)
        self.operators = {operator.id: operator.public_key.ed25519 for operator in state.operators}
        self.serve_operators = frozenset(
            (
                *state.get_operators_with_permission(Permission.SERVE),
                *state.get_operators_with_permission(Permission.KMIP),
            )
        )
        self.carry_operators = frozenset(state.get_operators_with_permission(Permission.CARRY))
        self.event_log.log("domain installed", domain=state.domain.hex(), version=state.version, keys=len(current.keys))
