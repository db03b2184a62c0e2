"""Lookup tables for one version of the identity store, so that no request has to search it."""

from typing import Final

from msgspec.structs import replace

from keystead.core.identities.managed_policies import texts_in_force
from keystead.core.identities.register import Identity, PrincipalNames
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.identities.session_ends import SessionEnds
from keystead.identifiers import AccountId


class StoreIndex:
    """Immutable, and shows no secret access keys. Building it takes time in proportion to the store."""

    def __init__(self, stored: StoredRegister, previous: "StoreIndex | None" = None) -> None:
        """Index a store. The index of an earlier version saves copying the identities that did not change."""
        copies = {} if previous is None else previous._copies  # noqa: SLF001 - of this class
        self._copies: dict[str, tuple[Identity, Identity]] = {}
        """Each identity beside its copy without secrets, by ARN."""
        for identity in stored.identities:
            pair = copies.get(identity.arn)
            self._copies[identity.arn] = pair if pair and pair[0] is identity else (identity, _remove_secrets(identity))
        identities = tuple([copy for _, copy in self._copies.values()])
        self.stored: Final = replace(stored, identities=identities)
        self.identities: Final = {identity.arn: identity for identity in identities}
        """By ARN."""
        self.root_users: Final[dict[AccountId, Identity]] = {
            identity.account: identity
            for identity in identities
            if identity.arn.endswith(":root") and identity.kind == "root"
        }
        """They have the policies and the default key of their whole account."""
        self.policy_texts: Final = texts_in_force(stored.policies)
        """Of managed policies, by ARN."""
        self.names: Final = PrincipalNames(identities)
        active_keys = [key.id for identity in identities for key in identity.keys if key.active]
        issuers = [issuer.name for issuer in stored.issuers]
        self.session_ends: Final = SessionEnds(identities, active_keys, stored.ended, issuers)


def _remove_secrets(identity: Identity) -> Identity:
    return replace(identity, keys=tuple([replace(key, secret=b"") for key in identity.keys]))
