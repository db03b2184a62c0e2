"""Writes and verifies replication messages between the domains of different regions (``spec/multi-region.md``).

A module exchanges keys only with the domains that its own configuration lists as trusted. The processes that deliver
the messages are not trusted: each message is signed, and key material is sealed to the members of the receiving domain
(M23).
"""

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Protocol

from keystead.core.domain.state import DomainState
from keystead.core.keys.metadata import EXTERNAL_ORIGIN
from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.vault import PlaintextMaterial
from keystead.core.replication import message as replication_messages
from keystead.core.replication.message import (
    AuthorizedRequest,
    MessageContents,
    RegionAddress,
    ReplicationMessage,
    VerifiedMessage,
)
from keystead.core.replication.shared import MultiRegionSharedProperties, get_shared_properties
from keystead.errors import FormatError, NoDomain, NotPinned, RecordError, ServiceError
from keystead.identifiers import Region
from keystead.services.security_module.state.store import ModuleIdentity
from keystead.services.security_module.vault.vault import DomainVault


class TrustedRegionDirectory(Protocol):
    """The domains of other regions that the module's configuration lists as trusted."""

    def get_domain_state(self, region: Region) -> DomainState | None:
        """Return the newest known state of the trusted domain in ``region``; None if there is none."""

    def is_region_untrusted(self, region: Region) -> bool:
        """Whether the module's list of trusted regions has been loaded and does not include ``region``."""


class EmptyRegionDirectory:
    """The ``TrustedRegionDirectory`` of a module that has no other regions."""

    def get_domain_state(self, region: Region) -> DomainState | None:  # noqa: ARG002, required by the protocol
        """Return None, because no partner domains are configured."""
        return None

    def is_region_untrusted(self, region: Region) -> bool:  # noqa: ARG002, required by the protocol
        """Return False, because there is no list of trusted regions to check against."""
        return False


class ModuleReplicationMessenger:
    """Implements ``ReplicationMessenger`` for operations. Owned by the event loop."""

    def __init__(
        self, identity: Callable[[], ModuleIdentity], vault: DomainVault, partners: TrustedRegionDirectory
    ) -> None:
        """Sign with this identity, and exchange messages with these partners."""
        self._identity = identity
        self._vault = vault
        self._partners = partners
        self._domain: DomainState | None = None

    def set_domain_state(self, domain: DomainState) -> None:
        """Set the current domain state, which identifies the sender of this module's replication messages."""
        self._domain = domain

    def is_known_region(self, region: Region) -> bool:
        """Whether a trusted domain is configured for the region."""
        return self._partners.get_domain_state(region) is not None

    def is_region_untrusted(self, region: Region) -> bool:
        """Whether the configuration lists no trusted domain for the region."""
        return self._partners.is_region_untrusted(region)

    def write_message(self, key: VerifiedKeyRecord, to: Region, about: AuthorizedRequest | None = None) -> bytes:
        """Build and sign a message that sends a multi-Region key's shared properties to the region ``to``.

        If that region gets a new replica, the message includes the key material, encrypted to the region's modules.
        Raises NotPinned if the region is not configured as trusted. Also raises RecordError and ServiceError.
        """
        partner, identity, metadata = self._get_trusted_domain(to), self._identity(), key.metadata
        shared_state, related = get_shared_properties(metadata), metadata.multi_region
        if shared_state is None or related is None:
            raise RecordError("not a multi-Region key")
        replicas = () if metadata.shredded else metadata.replicas
        replicates = to in related.unacknowledged and to in replicas if about is None else about.makes_replica
        contents = MessageContents(
            sender=self._get_own_address(metadata.region),
            author=identity.id,
            addressee=RegionAddress(to, partner.domain),
            account=metadata.account,
            key_id=metadata.key_id,
            shared=shared_state,
            public_key=key.get_attachment(PUBLIC_KEY_ATTACHMENT) if replicates else b"",
            ended=metadata.shredded > 0,
            asks=to in related.unacknowledged,
            request=b"" if about is None else about.request,
            expires=0 if about is None else about.expires,
            signers=metadata.signers,
        )
        if about is not None and about.makes_replica:
            self._require_region_meets_our_requirements(partner, to)
        with ExitStack() as cleanup:
            numbers = (
                [version.number for version in metadata.all_versions]
                if replicates and metadata.origin != EXTERNAL_ORIGIN
                else []
            )
            material = [cleanup.enter_context(self._vault.decrypt_material(key, number)) for number in numbers]
            members = [member for member in partner.members if member.id in partner.active_member_ids]
            return replication_messages.sign_message(contents, material, members, identity.signing)

    def read_message_contents(self, message: bytes, region: Region) -> MessageContents:
        """Verify a replication message for this region, and return its contents.

        See ``ReplicationMessenger.read_message_contents`` for the exceptions.
        """
        return self._verify_message(message, region)[1]

    def read_message(self, message: bytes, region: Region) -> VerifiedMessage:
        """Verify a message for this region, and decrypt its key material.

        Raises as ``ReplicationMessenger.read_message`` does.
        """
        decoded, contents = self._verify_message(message, region)
        return VerifiedMessage(contents, self._decrypt_material(decoded, contents))

    def _verify_message(self, message: bytes, region: Region) -> tuple[ReplicationMessage, MessageContents]:
        unverified = replication_messages.MESSAGE_CONTENTS_CODEC.decode(
            replication_messages.MESSAGE_CODEC.decode(message).contents
        )
        # The sender's region is not verified yet, and only selects the trusted domain to verify against. The check
        # stops forged messages, and messages that are redirected from another region.
        return replication_messages.verify_message(
            message, self._get_own_address(region), self._get_trusted_domain(unverified.sender.region)
        )

    def _decrypt_material(
        self, message: ReplicationMessage, contents: MessageContents
    ) -> Mapping[int, PlaintextMaterial]:
        identity, state = self._identity(), contents.shared
        secrets = replication_messages.decrypt_material(message, identity.id, identity.sealing)
        numbers = _list_version_numbers(state) if secrets else ()
        if len(numbers) != len(secrets):
            raise FormatError("the replication message is missing the key material of a key version")
        return {
            number: self._vault.validate_replicated_material(state.spec, contents.key_id, secret)
            for number, secret in zip(numbers, secrets, strict=True)
        }

    def _get_trusted_domain(self, region: Region) -> DomainState:
        partner = self._partners.get_domain_state(region)
        # Stops a front end or the coordinator from having key material sealed to a domain of their own.
        if partner is None:
            raise NotPinned(f"the security module's configuration does not list a trusted domain for region {region}")
        return partner

    def _require_region_meets_our_requirements(self, partner: DomainState, region: Region) -> None:
        """Reject a new replica if its region does not require all the module attributes that this domain requires.

        Attributes are labels such as a module's location. Without this check, a caller could use replication to move a
        key to modules that do not meet this domain's requirements (M38).
        """
        demanded = () if self._domain is None else self._domain.placement.required_of_modules
        lacking = sorted(set(demanded).difference(partner.placement.required_of_modules))
        if lacking:
            raise ServiceError(
                "UnsupportedOperationException",
                f"This region requires security modules to have the attributes {', '.join(lacking)}, "
                f"but region {region} does not.",
            )

    def _get_own_address(self, region: Region) -> RegionAddress:
        if self._domain is None:
            raise NoDomain("the module has not joined a domain yet")
        return RegionAddress(region, self._domain.domain)


def _list_version_numbers(state: MultiRegionSharedProperties) -> tuple[int, ...]:
    versions = state.versions if state.pending is None else (*state.versions, state.pending)
    return tuple([version.number for version in versions])
