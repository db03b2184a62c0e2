"""Gives a stopped host the history of many domain key rotations, without the waiting."""

from dataclasses import replace
from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.core.domain import change_request, domain_token, holders, offer, promise
from keystead.core.domain.state import Member, MemberRole
from keystead.core.domain.succession import verify_next_domain_token
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import DomainTokenFiles, delete_pruned_files
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.membership import tokens
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import root_slot, store
from tests.simulators.bounded_domain import invent_rotations, make_disk, sign_token

RANDOMNESS = SystemRandomness()
ROTATIONS_IN_TEN_YEARS = 3_650


class StoppedDomain:
    """Acts as all modules of a host. Its coordinator later fills the database from the documents."""

    def __init__(self, data: Path, operator_key: str) -> None:
        self._operator = load_operator_identity(operator_key)
        self._disk = HostDisk(data / "domain", public=True)
        self._files = DomainTokenFiles(self._disk)
        domain = read_domain(DomainDocumentLocation(data=data))
        self._genesis, self._state, self._hash = domain.genesis, domain.state, domain.hash
        stores = [open_store(HostDisk(directory)) for directory in data.glob("module-*/")]
        self._stores = sorted(stores, key=lambda one: one.identity.id)
        self._members = [one.identity for one in self._stores]
        self._record = self._stores[0].record
        issuer = Membership(self._stores[0], lambda: domain.domain, RANDOMNESS, lambda _: None)
        issuer.install_stored_token()
        self._keys = issuer.installed_domain.keys

    def rotate(self, times: int) -> None:
        """Nothing is rewrapped, so the host must have no keys."""
        for _ in range(times):
            old = self._retire()
            self._members = [replace(one, sealing=RecipientKey.generate(RANDOMNESS)) for one in self._members]
            offers = tuple(self._sign_offer(member, old) for member in self._members)
            self._install(change_request.DropDomainKey(old, offers, ()))
        self._save()

    def rotate_without_drops(self, times: int) -> None:
        """Leave the retired domain keys, as automatic rotation does. The host must have no keys."""
        for _ in range(times):
            self._retire()
        self._save()

    def age_ten_years(self, membership_changes: int = 40) -> None:
        """Invent the pruned rotations of a bounded history. The first domain key stays, and so do the keys under it."""
        for change in range(1, membership_changes, 2):
            visitor = open_store(make_disk()).identity
            self._invent_rotations(ROTATIONS_IN_TEN_YEARS * change // membership_changes)
            self._install(change_request.AddMember(describe_recovery_member(visitor)))
            self._invent_rotations(ROTATIONS_IN_TEN_YEARS * (change + 1) // membership_changes)
            self._install(change_request.RemoveMember(visitor.id, lost=True))
            signed = holders.sign_destruction_attestation(self._state.domain, self._state.version, visitor.signing)
            attestation = holders.KEY_DESTRUCTION_ATTESTATION_CODEC.encode(signed)
            self._install(change_request.MarkSealingKeysDestroyed(attestation))
        delete_pruned_files(self._disk, self._state)
        self._save()

    def _retire(self) -> bytes:
        old = self._state.newest_key_id
        self._install(change_request.AddDomainKey())
        self._install(change_request.RetireDomainKey(old))
        return old

    def _invent_rotations(self, total: int) -> None:
        body = invent_rotations(domain_token.decode_body(self._record.token), total, RANDOMNESS)
        base = sign_token(body, self._members[0])
        self._files.write_installed_domain_token(body.state.version, base, self._sign_promises(base))
        self._state, self._hash = body.state, domain_token.hash_token(base)

    def _save(self) -> None:
        for module, member in zip(self._stores, self._members, strict=True):
            if member is module.identity:
                module.save(self._record)
            else:
                module.replace_sealing_key(member.sealing, self._record)
        self._files.write_pending_domain_token(self._record.token)
        tokens.wipe_domain_keys(self._keys.values())

    def _sign_offer(self, member, old: bytes) -> bytes:
        drop = (self._state.domain, self._hash, old, self._state.version)
        signed = offer.sign_offer(*drop, member.sealing.public_key, member.slot, member.id, member.signing)
        return offer.PROPOSED_SEALING_KEY_CODEC.encode(signed)

    def _sign_promises(self, token: bytes):
        hashes = self._state.domain, self._hash, domain_token.hash_token(token)
        sign = promise.sign_promise_to_install_domain_token
        return {one.id: promise.PROMISE_CODEC.encode(sign(*hashes, one.id, one.signing)) for one in self._members}

    def _install(self, change) -> None:
        state, predecessor, issuer, now = self._state, self._hash, self._members[0], HostClock().now()
        request = change_request.CODEC.encode(
            change_request.ChangeRequest(state.domain, predecessor, change, now + 600_000, bytes(16))
        )
        signature = change_request.sign_request(request, self._operator.operator, self._operator.key)
        approved = change_request.APPROVED_REQUEST_CODEC.encode(change_request.ApprovedRequest(request, (signature,)))
        encoded = tokens.issue_token(state, predecessor, approved, self._keys, issuer, RANDOMNESS, now)
        token = verify_next_domain_token(state, predecessor, encoded, None)
        promises, version = self._sign_promises(encoded), token.state.version
        self._files.write_installed_domain_token(version, encoded, promises)
        tokens.wipe_domain_keys(self._keys.values())
        self._keys = tokens.decrypt_domain_keys(token, issuer.id, issuer.sealing)
        self._state, self._hash = token.state, token.hash
        retired = tuple(store.DomainKeyRetirement(key, 0) for key in token.state.retired_key_ids)
        self._record = store.MembershipRecord(
            self._genesis, state, predecessor, encoded, tuple(promises.values()), retired, version
        )


def open_store(disk):
    return store.open_state_store(root_slot.RootSecretsInFiles(disk, RANDOMNESS), disk, RANDOMNESS)


def describe_recovery_member(identity):
    public = identity.signing.public_key
    return Member(
        name="visitor",
        ed25519=public.ed25519,
        mldsa65=public.mldsa65,
        sealing=identity.sealing.public_key,
        slot=identity.slot,
        role=MemberRole.RECOVERY,
    )
