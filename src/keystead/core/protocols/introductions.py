"""The signed message by which a host introduces its database server to other hosts (``spec/own-database.md``)."""

from typing import Annotated, Final

import msgspec

from keystead.core.domain.state import DomainState, Name, Permission
from keystead.core.encoding import DomainIdField, OperatorIdField
from keystead.core.protocols.signed import SignedMessageCodec
from keystead.errors import FormatError, NotPermitted
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.pinned_certificates import require_subject

DATABASE_SERVER_COMMON_NAME: Final = "keystead-database"
"""Common name of the certificate of a host's etcd, Patroni and PostgreSQL."""
POSTGRESQL_USER_NAME: Final = "keystead"
"""Common name of the certificate of a host's services, and their database user."""

Address = Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z][0-9A-Za-z.-]{0,252}\Z")]
"""A host name or an IPv4 address."""
_Certificate = Annotated[bytes, msgspec.Meta(max_length=4096)]


class DatabaseHostAnnouncement(msgspec.Struct, frozen=True, array_like=True):
    """The address and certificates of a host's database server, signed by the host's coordinator."""

    domain: DomainIdField
    signer: OperatorIdField
    name: Name
    """The host's name."""
    address: Address
    server_certificate: _Certificate
    client_certificate: _Certificate


DATABASE_HOST_ANNOUNCEMENT_CODEC: Final = SignedMessageCodec(
    DatabaseHostAnnouncement, DomainSeparationLabel.DATABASE_INTRODUCTION, "a database server announcement"
)


def verify_database_host_announcement(encoded: bytes, name: str, state: DomainState) -> DatabaseHostAnnouncement:
    """Verify the signed message in which the host ``name`` announces its database server's address and certificates.

    Returns the decoded message, or raises a Refusal. Two services on that host must cooperate: the coordinator signs
    the message, and the link service, which connects the hosts, delivers it. So neither can add a database server alone
    if it is compromised.
    """
    introduction = DATABASE_HOST_ANNOUNCEMENT_CODEC.decode(encoded)
    # A compromised link service alone must not be able to add its own server to the database cluster.
    signer = state.get_operators_with_permission(Permission.CARRY).get(introduction.signer)
    if signer is None:
        raise NotPermitted(f"host {name} sent database settings that are not signed by a trusted coordinator")
    DATABASE_HOST_ANNOUNCEMENT_CODEC.verify(signer.public_key.ed25519, encoded)
    # Stops the replay of a genuine introduction from another host or domain.
    if (introduction.domain, introduction.name) != (state.domain, name):
        raise FormatError(f"host {name} sent database settings that belong to another host or domain")
    # Stops a host from presenting certificates that impersonate another host or database user.
    require_subject(introduction.server_certificate, introduction.signer.hex(), DATABASE_SERVER_COMMON_NAME)
    require_subject(introduction.client_certificate, introduction.signer.hex(), POSTGRESQL_USER_NAME)
    return introduction
