"""Hosts of the built-in PostgreSQL cluster, as the domain state and their introductions describe them."""

from typing import Any

from msgspec.structs import replace

from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import DomainState, Operator, Permission, derive_operator_id
from keystead.core.protocols.introductions import (
    DATABASE_HOST_ANNOUNCEMENT_CODEC,
    DATABASE_SERVER_COMMON_NAME,
    POSTGRESQL_USER_NAME,
    DatabaseHostAnnouncement,
)
from keystead.identifiers import DomainId
from keystead.primitives import pinned_certificates
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness

DOMAIN = DomainId(b"d" * 32)


class SimulatedHost:
    """A host with new keys, unless they are given."""

    def __init__(self, name: str, coordinator: OperatorKey | None = None, link: OperatorKey | None = None) -> None:
        self.name = name
        self.coordinator = coordinator or OperatorKey.generate(SystemRandomness(), "")
        self.link = link or OperatorKey.generate(SystemRandomness(), "")
        signer = derive_operator_id(self.coordinator.public_key)
        server, _ = pinned_certificates.generate(signer.hex(), DATABASE_SERVER_COMMON_NAME, ["127.0.0.1"])
        client, _ = pinned_certificates.generate(signer.hex(), POSTGRESQL_USER_NAME)
        self.introduction = DatabaseHostAnnouncement(DOMAIN, signer, name, f"{name}.example", server, client)

    def make_signed_introduction(self, key: OperatorKey | None = None, **changed: Any) -> bytes:
        """Return the host's signed introduction, optionally with changed fields or another key."""
        return DATABASE_HOST_ANNOUNCEMENT_CODEC.encode(
            replace(self.introduction, **changed), (key or self.coordinator).sign_ed25519
        )


def make_domain_state(*hosts: SimulatedHost) -> DomainState:
    """Return a domain that lists the coordinators and links of these hosts."""
    operators = [
        Operator.from_public_key(name, key.public_key, frozenset({permission}))
        for host in hosts
        for name, key, permission in (
            (f"{host.name}-coordinator", host.coordinator, Permission.CARRY),
            (host.name, host.link, Permission.LINK),
        )
    ]
    rules = QuorumRules(OperatorThreshold(1, (bytes(16),)))
    return DomainState(DOMAIN, 1, (), tuple(sorted(operators, key=lambda operator: operator.id)), rules, ())
