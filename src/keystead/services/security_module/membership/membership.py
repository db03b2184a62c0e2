"""Verifies and installs domain tokens.

A module follows a single chain of tokens, starting at the genesis that its configuration pins. The coordinator delivers
the tokens but is not trusted. A change of the domain takes these steps:

1. ``build_next_token``: one member turns a change request that a quorum has signed into the next token.
2. ``promise_to_install_domain_token``: each required member verifies the token, and durably promises to install no
   other token of that version.
3. ``install_token``: each module installs the token once it sees all required promises. Two tokens of the same version
   cannot both collect these, so the chain cannot fork.
4. ``share_domain_keys_with_new_member`` and ``receive_domain_keys_from_member``: a new member gets the domain keys
   only now, from a member that has them. A token that is never installed therefore gives it nothing.

If a promised token cannot be installed, a quorum can abandon it. The members then confirm that they will not install it
(``consent_to_abandon_domain_token``).

The module writes each token to disk before it uses it, and never returns to an earlier version. After a restart, it
verifies the stored token in the same way as a new one.
"""

from collections.abc import Callable, Mapping

import msgspec

from keystead import errors
from keystead.core.clock_gaps import is_far_ahead
from keystead.core.domain import checkpoints, domain_token, genesis, holders, promise, release, succession
from keystead.core.domain.promise import get_members_needed_to_install_token
from keystead.core.domain.release import ProofOfAbandonedDomainToken
from keystead.core.domain.state import DomainState, MemberRole
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.core.domain.token_difference import rebuild_token
from keystead.core.ports import Randomness
from keystead.identifiers import DomainId, DomainKeyId
from keystead.primitives.digest import sha256
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.sealing import LongTermKey
from keystead.services.security_module.membership import tokens
from keystead.services.security_module.membership.promises import (
    get_hash_of_pending_domain_token,
    make_consent_to_abandon_domain_token,
    make_promise_to_install_domain_token,
    make_sealing_key_proposal,
    require_domain_token_not_abandoned,
    require_no_conflicting_promise,
    select_key_to_decrypt_domain_token,
)
from keystead.services.security_module.state.root_slot import DAMAGED_STATE_ADVICE
from keystead.services.security_module.state.store import DomainKeyRetirement, MembershipRecord, StateStore


class Membership:
    """The domain token that this module has installed, and its domain keys. Owned by the event loop.

    A module joins a domain by calling ``install_genesis_document``.
    """

    def __init__(
        self,
        state_store: StateStore,
        pin: Callable[[], DomainId | None],
        randomness: Randomness,
        on_install: Callable[[tokens.DomainStateWithKeys], None],
    ) -> None:
        """Start without a domain.

        ``pin`` returns the id of the only domain that the configuration currently allows the module to join.
        ``on_install`` is called with every newly installed domain.
        """
        self._state_store = state_store
        self._pin = pin
        self._randomness = randomness
        self._on_install = on_install
        self._current: tokens.DomainStateWithKeys | None = None

    @property
    def has_no_domain(self) -> bool:
        """Whether the module has not joined a domain yet."""
        return self._current is None

    @property
    def installed_domain(self) -> tokens.DomainStateWithKeys:
        """The current state and keys of the module's domain; raises NoDomain if the module has not joined one."""
        return self._get_record_and_current_domain()[1]

    @property
    def pending_domain_token_hash(self) -> bytes | None:
        """Hash of the domain token that this module has promised to install next; None if there is none."""
        record = self._state_store.record
        return None if record is None else get_hash_of_pending_domain_token(record)

    @property
    def pending_or_current_domain_token(self) -> bytes:
        """The next domain token if this module has promised to install one, or else the current domain token.

        Raises NoDomain if the module has not joined a domain, and PromiseMissing if neither token exists.
        """
        record = self._get_record_and_current_domain()[0]
        token = record.promised_token or record.token
        if not token:
            raise errors.PromiseMissing("the module has not promised a token")
        return token

    def install_stored_token(self) -> None:
        """Verify and install the stored token after a restart; raises OperatorError if it does not verify."""
        record = self._state_store.record
        if record is None:
            return
        try:
            current = self._verify_token_and_decrypt_keys(record, self._state_store.identity.sealing)
        except errors.Refusal as refusal:
            raise errors.OperatorError(
                f"the stored domain token failed verification: {refusal}",
                DAMAGED_STATE_ADVICE,
            ) from refusal
        self._switch_to_domain_version(current)

    def sign_genesis_document(self, encoded: bytes) -> bytes:
        """Sign the document that creates a domain, after checking that every operator has signed it.

        Raises:
            WrongDomain: the module already belongs to a domain.
            NotPinned: the module's configuration does not specify this domain's ID.
            NotAMember: the document does not list this module's public keys.
            SignatureError, FormatError, UnsatisfiableRule: the document is invalid.
        """
        if not self.has_no_domain:
            raise errors.WrongDomain("the module already belongs to a domain")
        document = genesis.GENESIS_DOCUMENT_CODEC.decode(encoded)
        self._check_configured_domain_id(genesis.compute_domain_id(document.body))
        state = genesis.verify_operator_signatures(document.body, document.operators)
        self._require_listed_as_member(state)
        identity = self._state_store.identity
        return genesis.sign_genesis_document_as_member(document.body, identity.id, identity.signing).signature

    def install_genesis_document(self, encoded: bytes) -> tokens.DomainStateWithKeys:
        """Install the fully signed document that creates a domain as version 0, and return the installed domain.

        A module that joins an existing domain also installs version 0 first, and then each later version in order. It
        has no domain keys until a version lists it as a member.

        Raises:
            NotPinned: the module's configuration does not specify this domain's ID.
            WrongDomain: the module belongs to another domain.
            SignatureError, FormatError, UnsatisfiableRule: the document is invalid.
        """
        state = genesis.verify_genesis_document(encoded)
        if not self.has_no_domain:
            if state.domain != self.installed_domain.state.domain:
                raise errors.WrongDomain("the module belongs to another domain")
            return self.installed_domain
        self._check_configured_domain_id(state.domain_id)
        self._state_store.save(MembershipRecord(encoded))
        return self._switch_to_domain_version(tokens.DomainStateWithKeys(state, state.domain_id, {}))

    def build_next_token(self, approved: bytes, now: int) -> bytes:
        """Build the next domain token from an approved change request, without changing any state.

        Raises as ``issue_token`` does, and OfferMissing if the request has an offer that this module has replaced.
        """
        record, current = self._get_record_and_current_domain()
        self._require_listed_as_member(current.state)
        self._send_domain_token_to_hsm_service(record)
        token = tokens.issue_token(
            current.state, current.hash, approved, current.keys, self._state_store.identity, self._randomness, now
        )
        # An installation that this module cannot promise would be stuck until a quorum abandons it.
        select_key_to_decrypt_domain_token(self._state_store, domain_token.decode_body(token).state)
        return token

    def promise_to_install_domain_token(
        self, token: bytes, abandonment_proof: ProofOfAbandonedDomainToken | None, now: int
    ) -> bytes:
        """Sign and return a promise to install only this token as the next version of the domain.

        The promise is written to disk first. Errors from ``make_promise_to_install_domain_token`` propagate.
        """
        record, current = self._get_record_and_current_domain()
        token = rebuild_token(current.state, current.hash, token)
        updated, signed = make_promise_to_install_domain_token(
            self._state_store, record, current, token, abandonment_proof, now
        )
        self._save_if_changed(updated)
        return signed

    def consent_to_abandon_domain_token(self, approved: bytes, now: int) -> bytes:
        """Agree to a quorum's request to abandon (cancel) a pending domain token, and return the signed consent.

        The consent is written to disk first. Errors from ``make_consent_to_abandon_domain_token`` propagate.
        """
        record, current = self._get_record_and_current_domain()
        updated, signed = make_consent_to_abandon_domain_token(self._state_store, record, current, approved, now)
        self._save_if_changed(updated)
        return signed

    def propose_sealing_key(self, dropping: bytes) -> bytes:
        """Generate this module's next key pair for receiving domain keys, and return the signed public key.

        The private key is written to disk first. Errors from ``make_sealing_key_proposal`` propagate.
        """
        record, current = self._get_record_and_current_domain()
        updated, key = make_sealing_key_proposal(self._state_store, record, current, dropping, self._randomness)
        if key is not None:
            self._state_store.save_offer(key, updated)
        return updated.offer

    def withdraw_offer_for_drop(self) -> None:
        """Make it impossible to install a drop that was requested until now; raises PromiseBroken if it is too late."""
        if self._get_record_and_current_domain()[0].offer:
            self.propose_sealing_key(dropping=b"")

    def install_token(
        self, token: bytes, promises: tuple[bytes, ...], statement: bytes, now: int, base: bytes = b""
    ) -> tokens.DomainStateWithKeys:
        """Verify and install the next domain token, and return the domain's new state and keys.

        ``promises`` must contain every required member's promise to install the token. If the token uses the new key
        from ``propose_sealing_key``, the module destroys its previous private key. ``base`` is the previous token, if
        the ones before it are pruned.

        Raises PromiseBroken if this module promised to install a different token, and another Refusal if the token or
        the promises are invalid. Also propagates errors from ``require_domain_token_not_abandoned`` and
        ``decrypt_domain_keys``. A failed call changes nothing.
        """
        record, current = self._get_record_and_current_domain()
        token = rebuild_token(current.state, current.hash, token)
        if domain_token.hash_token(token) == current.hash:
            return current
        if domain_token.hash_token(base) == current.hash:
            base = b""
        # Stops the coordinator (T5) from taking a member past its promise, or past a drop that it has not timed.
        if base and self._state_store.identity.id in current.state.active_member_ids:
            raise errors.WrongVersion(
                f"this active member has version {current.state.version}, and must not skip the pruned versions after "
                "it: its files are an old copy, so replace the module"
            )
        predecessor, successor = checkpoints.verify_later_token(current.state, current.hash, token, base)
        # Stops the coordinator (T5) from forking the domain by installing another token than the promised one (M14).
        if self._state_store.identity.id in get_members_needed_to_install_token(predecessor, successor):
            require_no_conflicting_promise(record, successor)
        require_domain_token_not_abandoned(record, current, successor, statement)
        return self.replace_installed_token(predecessor, successor, promises, now, has_skipped=bool(base))

    def replace_installed_token(
        self,
        predecessor: DomainState,
        successor: VerifiedDomainToken,
        promises: tuple[bytes, ...],
        now: int,
        *,
        has_skipped: bool,
    ) -> tokens.DomainStateWithKeys:
        """Install a token that the caller has verified against a state that it trusts.

        No message may lead here except through ``install_token``, which enforces M14. The only other caller is a
        recovery member that sets its own recovery aside (ADR 0117).
        """
        record, _ = self._get_record_and_current_domain()
        updated = MembershipRecord(
            record.genesis,
            predecessor,
            successor.body.predecessor,
            successor.encoded,
            promises,
            _record_when_domain_keys_were_retired(record, successor.state, now),
            record.offers,
        )
        key = select_key_to_decrypt_domain_token(self._state_store, successor.state)
        if has_skipped and key is None:
            # Stops an old copy of a recovery member from skipping a renewal on its way to its removal, and then
            # attesting the destruction of a key that only the newer copy has.
            key = select_key_to_decrypt_domain_token(self._state_store, predecessor)
        installed = self._verify_token_and_decrypt_keys(updated, key)
        if key is None or key is self._state_store.identity.sealing:
            self._state_store.save(updated)
        else:
            self._state_store.replace_sealing_key(key, updated)
        return self._switch_to_domain_version(installed)

    def share_domain_keys_with_new_member(self, statement: bytes) -> bytes:
        """Return the secret that decrypts the domain keys, encrypted to the public key of a new member.

        ``statement`` is the new member's signed confirmation that it has installed the same domain token as this
        module. Raises NotAMember if this module does not have the secret. Errors from checking the confirmation and
        from ``encrypt_secrets_for_new_member`` propagate.
        """
        record, current = self._get_record_and_current_domain()
        # Only a listed member that has installed this token gets the keys, so an abandoned token leaks none (ADR 0011).
        member = release.verify_member_installed_token(current.state, current.hash, statement)
        body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(record.token).body)
        identity = self._state_store.identity
        self._send_domain_token_to_hsm_service(record)
        with tokens.decrypt_member_secrets(body, identity.id, identity.sealing, record.imported_random_key) as package:
            return tokens.encrypt_secrets_for_new_member(current, member, package, identity)

    def receive_domain_keys_from_member(self, imported_random_key: bytes) -> tokens.DomainStateWithKeys:
        """Decrypt the domain keys with the secret that another member sent, and return the domain's state and keys.

        Raises NotAMember if this module is not a member. Errors from ``decrypt_domain_keys`` propagate. After an error,
        nothing has changed.
        """
        record, current = self._get_record_and_current_domain()
        self._require_listed_as_member(current.state)
        if current.keys or not record.token:
            return current
        updated = msgspec.structs.replace(record, imported_random_key=imported_random_key)
        installed = self._verify_token_and_decrypt_keys(updated, self._state_store.identity.sealing)
        self._state_store.save(updated)
        return self._switch_to_domain_version(installed)

    def confirm_installed_domain_token(self) -> bytes:
        """Return a signed statement of which domain token this module has installed."""
        current, identity = self.installed_domain, self._state_store.identity
        return release.INSTALL_CONFIRMATION_CODEC.encode(
            release.confirm_domain_token_is_installed(current.state.domain, current.hash, identity.id, identity.signing)
        )

    def attest_that_old_keys_are_destroyed(self) -> bytes:
        """Return a signed statement that this module has destroyed its previous private sealing keys.

        A module that was removed from the domain first destroys its current key too.

        Raises:
            StillMember: the module is an active member. It destroys an old key when it switches to a new one.
            NotShredded: another module may still hold the root secret that decrypts an old copy of the key.
        """
        record, current = self._get_record_and_current_domain()
        state, identity = current.state, self._state_store.identity
        member = state.find_member(identity.id)
        # The message is not authenticated, so it must never make an active member destroy the key that it still needs.
        if member is not None and member.role is MemberRole.ACTIVE:
            raise errors.StillMember(
                "cannot destroy the private key of a module that is still an active member of the domain; "
                "the module destroys an old key itself when it switches to a new one"
            )
        if member is None and any(
            holder.sealing == sha256(identity.encode_public_sealing_key(identity.sealing)) for holder in state.holders
        ):
            self._state_store.replace_sealing_key(RecipientKey.generate(self._randomness), record)
        self._state_store.check_old_root_secrets_are_erased()
        return holders.KEY_DESTRUCTION_ATTESTATION_CODEC.encode(
            holders.sign_destruction_attestation(state.domain, state.version, identity.signing)
        )

    def _verify_token_and_decrypt_keys(
        self, record: MembershipRecord, key: RecipientKey | None
    ) -> tokens.DomainStateWithKeys:
        """Verify the domain token in the module's membership record, and return the domain that it describes.

        The same checks apply to a new token and to the stored token after a restart.
        """
        first = genesis.verify_genesis_document(record.genesis)
        if record.predecessor is None:
            return tokens.DomainStateWithKeys(first, first.domain_id, {})
        # Rejects a stored record that combines this genesis with the chain of another domain.
        if record.predecessor.domain != first.domain:
            raise errors.WrongDomain("the module's state file contains data from two different domains")
        successor = succession.verify_next_domain_token(record.predecessor, record.predecessor_hash, record.token, None)
        promise.require_promises_to_install_domain_token(
            record.predecessor, record.predecessor_hash, successor, record.promises
        )
        return tokens.DomainStateWithKeys(
            successor.state, successor.hash, self._decrypt_domain_keys(successor, key, record.imported_random_key)
        )

    def _decrypt_domain_keys(
        self, successor: VerifiedDomainToken, key: RecipientKey | None, imported_random_key: bytes
    ) -> Mapping[DomainKeyId, LongTermKey]:
        identity = self._state_store.identity
        recipients = domain_token.list_recipients(successor.state, successor.request.change)
        if key is None or not (imported_random_key or any(member.id == identity.id for member in recipients)):
            return {}
        return tokens.decrypt_domain_keys(successor, identity.id, key, imported_random_key, identity.device)

    def _send_domain_token_to_hsm_service(self, record: MembershipRecord) -> None:
        """Tell the module's HSM service which modules are in the domain, by sending it the current domain token.

        The service wraps keys only for these modules.
        """
        device = self._state_store.identity.device
        if device is not None and record.token:
            device.update_domain_members(record.token, record.promises)

    def _save_if_changed(self, record: MembershipRecord) -> None:
        if record != self._state_store.record:
            self._state_store.save(record)

    def _switch_to_domain_version(self, current: tokens.DomainStateWithKeys) -> tokens.DomainStateWithKeys:
        former, self._current = self._current, current
        self._on_install(current)
        if former is not None:
            tokens.wipe_domain_keys(former.keys.values())
        return current

    def _get_record_and_current_domain(self) -> tuple[MembershipRecord, tokens.DomainStateWithKeys]:
        if self._current is None or self._state_store.record is None:
            raise errors.NoDomain("the module has not joined a domain yet")
        return self._state_store.record, self._current

    def _check_configured_domain_id(self, domain: DomainId) -> None:
        # Stops anyone who can connect from enrolling a new module in a domain of their own (M13).
        if self._pin() != domain:
            raise errors.NotPinned("the module's configuration does not pin this domain")

    def _require_listed_as_member(self, state: DomainState) -> None:
        identity = self._state_store.identity
        member = state.find_member(identity.id)
        # Stops an attacker from listing this module's id with a public key of their own, to receive the domain keys
        # that are meant for this module.
        if member is None or member.sealing != identity.encode_public_sealing_key(identity.sealing):
            raise errors.NotAMember("the domain does not list the module with its present keys")


def _record_when_domain_keys_were_retired(
    record: MembershipRecord, state: DomainState, now: int
) -> tuple[DomainKeyRetirement, ...]:
    # A waiting period that a wrong clock has put in the future starts again.
    earlier = {entry.key: entry.since for entry in record.retired if not is_far_ahead(entry.since, now)}
    return tuple(DomainKeyRetirement(key, earlier.get(key, now)) for key in sorted(state.retired_key_ids))
