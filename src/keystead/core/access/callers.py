"""Turns stored identities into the callers that the policy evaluator sees."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from keystead.core.identities import session as sessions
from keystead.core.identities.caller import build_caller_principal, list_attached_policies
from keystead.core.identities.managed_policies import index_default_versions, resolve_managed_policies
from keystead.core.identities.principals import AccessKey, Identity, index_account_policies
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.principals import Principal
from keystead.identifiers import is_account_id, root_arn
from keystead.primitives.digest import sha256

_ANY_SESSION_NAME: Final = "any"


class NamedPolicy(msgspec.Struct, frozen=True):
    """A policy document, with the name under which an operator finds it."""

    name: str
    kind: PolicyKind
    text: str


class Caller(msgspec.Struct, frozen=True):
    """The principal of a request, with its policies and condition values."""

    principal: Principal
    policies: tuple[NamedPolicy, ...] = ()
    context: Mapping[str, str] = {}
    signers: tuple[str, ...] = ()
    """The values of ``keystead:SignedWith`` of its asymmetric access keys."""


class CallerDirectory:
    """The callers of an identity store. A role is represented by a session that starts at ``now``."""

    def __init__(self, stored: IdentityStore, now: int) -> None:
        self._identities = stored.identities
        self._managed_policies = index_default_versions(stored.policies)
        self._account_policies = index_account_policies(stored.identities)
        self._now = now

    def build_caller(self, identity: Identity, session_name: str) -> Caller:
        """Return the caller for a user or root user, or for the named session of a role."""
        session = None
        if identity.kind == "role":
            session = sessions.StsSession(
                key=AccessKey("", b""),
                arn=identity.arn,
                unique_id=identity.unique_id,
                name=session_name,
                issued=self._now,
                expires=self._now,
            )
        resolved = resolve_managed_policies(identity, self._managed_policies)
        attached = sessions.collect_caller_id_and_policies(resolved, session)
        names = iter((*identity.inline_policies, *(arn.rpartition("/")[2] for arn in identity.managed)))
        policies = [
            NamedPolicy(f"policy {next(names)}" if kind is PolicyKind.IDENTITY else kind.value, kind, text)
            for kind, text in list_attached_policies(attached, self._account_policies.get(identity.account, ()))
        ]
        return Caller(
            build_caller_principal(sessions.format_principal_arn(identity, session), attached, {}),
            tuple(policies),
            sessions.build_credential_conditions(identity, session),
            tuple(sha256(key.public).hex() for key in identity.keys if key.public and key.active),
        )

    def list_identities(self, named: Iterable[str]) -> list[Identity]:
        """Return all identities, and a root user that stands for each named account that has none."""
        accounts = {name for name in named if is_account_id(name)} - self._account_policies.keys()
        return [*self._identities, *(Identity(root_arn(account), account) for account in sorted(accounts))]

    def list_callers(self, identity: Identity, named: Iterable[str]) -> Iterator[tuple[str, Caller]]:
        """Yield the ARN and caller of an identity, and of each of its sessions that is named by ARN or unique ID."""
        session_names: set[str] = set()
        if identity.kind == "role":
            prefixes = (f"arn:aws:sts::{identity.account}:assumed-role/{identity.name[2]}/", f"{identity.unique_id}:")
            session_names = {name[len(prefix) :] for name in named for prefix in prefixes if name.startswith(prefix)}
        candidates = {f"{_ANY_SESSION_NAME}{number}" for number in range(len(session_names) + 1)}
        yield identity.arn, self.build_caller(identity, min(candidates - session_names))
        for name in sorted(session_names):
            caller = self.build_caller(identity, name)
            yield caller.principal.arn, caller
