"""Gives a stopped host the history of many domain key rotations, without the waiting."""

from dataclasses import replace
from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.core.domain import change_request, offer, promise
from keystead.core.domain.succession import verify_next_domain_token
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.membership import tokens
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import root_slot, store

RANDOMNESS = SystemRandomness()


class StoppedDomain:
    """Acts as all modules of a host without keys. Its coordinator later fills the database from the documents."""

    def __init__(self, data: Path, operator_key: str) -> None:
        self._operator = load_operator_identity(operator_key)
        self._files = DomainTokenFiles(HostDisk(data / "domain", public=True))
        domain = read_domain(DomainDocumentLocation(data=data))
        self._genesis, self._state, self._hash = domain.genesis, domain.state, domain.hash
        stores = [
            store.open_state_store(root_slot.RootSecretsInFiles(disk, RANDOMNESS), disk, RANDOMNESS)
            for disk in map(HostDisk, data.glob("module-*/"))
        ]
        self._stores = sorted(stores, key=lambda one: one.identity.id)
        self._members = [one.identity for one in self._stores]
        issuer = Membership(self._stores[0], lambda: domain.domain, RANDOMNESS, lambda _: None)
        issuer.install_stored_token()
        self._keys = issuer.installed_domain.keys

    def rotate(self, times: int) -> None:
        for _ in range(times):
            old = self._state.newest_key_id
            self._install(change_request.AddDomainKey())
            self._install(change_request.RetireDomainKey(old))
            self._members = [replace(one, sealing=RecipientKey.generate(RANDOMNESS)) for one in self._members]
            offers = tuple(self._sign_offer(member, old) for member in self._members)
            record = self._install(change_request.DropDomainKey(old, offers, ()))
        for module, member in zip(self._stores, self._members, strict=True):
            module.replace_sealing_key(member.sealing, record)
        self._files.write_pending_domain_token(record.token)
        tokens.wipe_domain_keys(self._keys.values())

    def _sign_offer(self, member, old: bytes) -> bytes:
        drop = (self._state.domain, self._hash, old, self._state.version)
        signed = offer.sign_offer(*drop, member.sealing.public_key, member.slot, member.id, member.signing)
        return offer.PROPOSED_SEALING_KEY_CODEC.encode(signed)

    def _install(self, change) -> store.MembershipRecord:
        state, predecessor, issuer, now = self._state, self._hash, self._members[0], HostClock().now()
        request = change_request.CODEC.encode(
            change_request.ChangeRequest(state.domain, predecessor, change, now + 600_000, bytes(16))
        )
        signature = change_request.sign_request(request, self._operator.operator, self._operator.key)
        approved = change_request.APPROVED_REQUEST_CODEC.encode(change_request.ApprovedRequest(request, (signature,)))
        encoded = tokens.issue_token(state, predecessor, approved, self._keys, issuer, RANDOMNESS, now)
        token = verify_next_domain_token(state, predecessor, encoded, None)
        promises = {
            one.id: promise.PROMISE_CODEC.encode(
                promise.sign_promise_to_install_domain_token(state.domain, predecessor, token.hash, one.id, one.signing)
            )
            for one in self._members
        }
        version = token.state.version
        self._files.write_installed_domain_token(version, encoded, promises)
        tokens.wipe_domain_keys(self._keys.values())
        self._keys = tokens.decrypt_domain_keys(token, issuer.id, issuer.sealing)
        self._state, self._hash = token.state, token.hash
        return store.MembershipRecord(self._genesis, state, predecessor, encoded, tuple(promises.values()), (), version)
