"""Tracks the domain's members, which are the only permitted recipients of domain keys.

A compromised module could request a key for any recipient. The device service therefore verifies for itself which
members a quorum has approved, using the documents that the coordinator publishes and the installed domain token that
the module presents.
"""

from collections.abc import Callable, Sequence

from keystead.core.domain import domain_token, promise, succession
from keystead.core.domain.state import DomainState
from keystead.errors import NotExportable
from keystead.identifiers import ModuleId
from keystead.persistence.domain.domain_directory import DomainDirectory


class DomainMembershipTracker:
    """The newest domain state that this process has seen. It never reverts to an older one."""

    def __init__(self, read_published: Callable[[], DomainDirectory]) -> None:
        """``read_published`` returns the verified domain documents. It is first called when a domain key is needed."""
        self._read_published = read_published
        self._newest: tuple[DomainState, bytes] | None = None
        """The state and the hash of its domain token."""

    def accept_token(self, token: bytes, promises: Sequence[bytes]) -> None:
        """Verify the domain token that the module now uses, and update the list of members if the token is newer.

        ``promises`` are the members' signed promises to install it. Raises a Refusal if the token or the promises
        are invalid. Raises OperatorError if the files with the domain's earlier versions are missing.
        """
        state, known_hash = self._refresh()
        if domain_token.hash_token(token) == known_hash:
            return
        successor = succession.verify_next_domain_token(state, known_hash, token, None)
        promise.require_promises_to_install_domain_token(state, known_hash, successor, promises)
        self._newest = successor.state, successor.hash

    def get_hsm_public_key(self, module: ModuleId) -> bytes:
        """Return the public key (RSA modulus) of a domain member's HSM.

        Raises NotExportable if the module is not a member or has no HSM, because no key may then be wrapped for it.
        """
        member = self._refresh()[0].find_member(module)
        if member is None or not member.hsm_rsa_modulus:
            raise NotExportable("domain keys leave a device only for devices of the domain's members")
        return member.hsm_rsa_modulus

    def _refresh(self) -> tuple[DomainState, bytes]:
        published = self._read_published()
        if self._newest is None or published.state.version > self._newest[0].version:
            self._newest = published.state, published.hash
        return self._newest
