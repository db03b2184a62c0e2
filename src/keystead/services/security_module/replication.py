"""Writes and verifies replication messages between the domains of different regions (``spec/multi-region.md``).

A module exchanges keys only with domains that its own configuration pins. The processes that deliver the messages are
not trusted: each message is signed, and key material is sealed to the members of the receiving domain (M23).
"""

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Protocol

from keystead.core.domain.state import DomainState
from keystead.core.keys.metadata import EXTERNAL
from keystead.core.keys.record import PUBLIC_KEY, OpenedKey
from keystead.core.keys.vault import Material
from keystead.core.replication import message as replication_messages
from keystead.core.replication.message import Address, Contents, CustomersRequest, ReadMessage, ReplicationMessage
from keystead.core.replication.shared import Shared, shared
from keystead.errors import FormatError, NoDomain, NotPinned, RecordError, ServiceError
from keystead.identifiers import Region
from keystead.services.security_module.state.store import ModuleIdentity
from keystead.services.security_module.vault.vault import DomainVault


class Partners(Protocol):
    """The domains of other regions that the module's configuration pins."""

    def state(self, region: Region) -> DomainState | None:
        """Return the newest state of the region's domain that this module has seen; None if there is none."""

    def excludes(self, region: Region) -> bool:
        """Whether the configuration is loaded and pins no domain for the region."""


class NoPartners:
    """The ``Partners`` of a module that has no other regions."""

    def state(self, region: Region) -> DomainState | None:  # noqa: ARG002, required by the protocol
        """Return None."""
        return None

    def excludes(self, region: Region) -> bool:  # noqa: ARG002, required by the protocol
        """Return False: no configuration is loaded."""
        return False


class ReplicationMessages:
    """Implements ``Replication`` for operations. Owned by the event loop."""

    def __init__(self, identity: Callable[[], ModuleIdentity], vault: DomainVault, partners: Partners) -> None:
        """Sign with this identity, and exchange messages with these partners."""
        self._identity = identity
        self._vault = vault
        self._partners = partners
        self._domain: DomainState | None = None

    def use_domain(self, domain: DomainState) -> None:
        """Write as a member of this domain from now on."""
        self._domain = domain

    def knows(self, region: Region) -> bool:
        """Whether the configuration pins a domain for the region."""
        return self._partners.state(region) is not None

    def excludes(self, region: Region) -> bool:
        """Whether the configuration pins no domain for the region."""
        return self._partners.excludes(region)

    def write_message(self, key: OpenedKey, to: Region, about: CustomersRequest | None = None) -> bytes:
        """Return a signed message with the key's shared state for another region.

        Includes the key material, sealed to the members of that domain, if the region gets a new replica. Raises
        NotPinned, RecordError, ServiceError.
        """
        partner, identity, metadata = self._partner(to), self._identity(), key.metadata
        known, related = shared(metadata), metadata.multi_region
        if known is None or related is None:
            raise RecordError("not a multi-Region key")
        replicas = () if metadata.shredded else metadata.replicas
        replicates = to in related.unacknowledged and to in replicas if about is None else about.makes_replica
        contents = Contents(
            sender=self._address(metadata.region),
            author=identity.id,
            addressee=Address(to, partner.domain),
            account=metadata.account,
            key_id=metadata.key_id,
            shared=known,
            public_key=key.attachment(PUBLIC_KEY) if replicates else b"",
            ended=metadata.shredded > 0,
            asks=to in related.unacknowledged,
            request=b"" if about is None else about.request,
            expires=0 if about is None else about.expires,
            signers=metadata.signers,
        )
        if about is not None and about.makes_replica:
            self._require_attributes(partner, to)
        with ExitStack() as wiped:
            numbers = (
                [version.number for version in metadata.materials] if replicates and metadata.origin != EXTERNAL else []
            )
            material = [wiped.enter_context(self._vault.material(key, number)) for number in numbers]
            members = [member for member in partner.members if member.id in partner.active]
            return replication_messages.sign_message(contents, material, members, identity.signing)

    def read_contents(self, message: bytes, region: Region) -> Contents:
        """Verify a message for this region, and return its contents. Raises as ``Replication.read_contents`` does."""
        return self._verified(message, region)[1]

    def read_message(self, message: bytes, region: Region) -> ReadMessage:
        """Verify a message for this region, and decrypt its key material.

        Raises as ``Replication.read_message`` does.
        """
        decoded, contents = self._verified(message, region)
        return ReadMessage(contents, self._material(decoded, contents))

    def _verified(self, message: bytes, region: Region) -> tuple[ReplicationMessage, Contents]:
        named = replication_messages.CONTENTS_CODEC.decode(replication_messages.CODEC.decode(message).contents)
        # The unverified sender only selects the pinned domain to verify against. The check stops forged messages, and
        # messages that are redirected from another region.
        return replication_messages.verify_message(message, self._address(region), self._partner(named.sender.region))

    def _material(self, message: ReplicationMessage, contents: Contents) -> Mapping[int, Material]:
        identity, state = self._identity(), contents.shared
        secrets = replication_messages.decrypt_material(message, identity.id, identity.sealing)
        numbers = _numbers(state) if secrets else ()
        if len(numbers) != len(secrets):
            raise FormatError("the replication message lacks the material of a version")
        return {
            number: self._vault.received(state.spec, contents.key_id, secret)
            for number, secret in zip(numbers, secrets, strict=True)
        }

    def _partner(self, region: Region) -> DomainState:
        partner = self._partners.state(region)
        # Stops a front end or the coordinator from having key material sealed to a domain of their own.
        if partner is None:
            raise NotPinned("the module's configuration pins no domain for that region")
        return partner

    def _require_attributes(self, partner: DomainState, region: Region) -> None:
        """Reject a new replica in a region that requires fewer module attributes than this one.

        Otherwise replication would let a caller move a key out of the placement that this domain guarantees (M38).
        """
        demanded = () if self._domain is None else self._domain.placement.of_modules
        lacking = sorted(set(demanded).difference(partner.placement.of_modules))
        if lacking:
            raise ServiceError(
                "UnsupportedOperationException",
                f"Region {region} does not demand {', '.join(lacking)} of its security modules, as this region does.",
            )

    def _address(self, region: Region) -> Address:
        if self._domain is None:
            raise NoDomain("the module has not joined a domain yet")
        return Address(region, self._domain.domain)


def _numbers(state: Shared) -> tuple[int, ...]:
    versions = state.versions if state.pending is None else (*state.versions, state.pending)
    return tuple([version.number for version in versions])
