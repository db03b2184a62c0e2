"""Example keys, and changes to write to a key repository."""

import asyncio
from collections.abc import Awaitable, Callable
from hashlib import sha256
from typing import Any, TypeAlias

from keystead.core.domain_key_rotation.repository import (
    KeyToRewrap,
    RewrapOutcome,
)
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    POLICY_ATTACHMENT,
    AliasChange,
    KeyChange,
    KeyTokenChange,
)
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region

ACCOUNT = AccountId("111122223333")
REGION = Region("eu-central-1")
OLD, NEW, UNKNOWN = (DomainKeyId(bytes([number]) * 16) for number in (1, 2, 3))
KEY = KeyId("11111111-1111-8111-8111-111111111111")
OTHER = KeyId("22222222-2222-8222-8222-222222222222")
NAME = AliasName("alias/payroll")

Script: TypeAlias = Callable[[Any], Awaitable[None]]


def run(ports: Any, script: Script) -> None:
    """Run the script with both domain keys admitted."""

    async def _run() -> None:
        try:
            await ports.fence.allow_writes(OLD, 1)
            await ports.fence.allow_writes(NEW, 2)
            await script(ports)
        finally:
            await ports.close()

    asyncio.run(_run())


def make_new_key_change(key_id: KeyId = KEY, domain_key: DomainKeyId = OLD, **changes: Any) -> KeyChange:
    """A key that does not exist yet."""
    fields = {
        "key_id": key_id,
        "account": ACCOUNT,
        "region": REGION,
        "replaces": b"",
        "head": b"head 1 of " + key_id.encode(),
        "head_domain_key": domain_key,
        "tokens": (KeyTokenChange(1, domain_key, b"token 1"),),
        "attachments": {POLICY_ATTACHMENT: b"{}", ALIASES_ATTACHMENT: b"[]"},
    }
    return KeyChange(**(fields | changes))


def make_metadata_change(head: bytes, replaces: bytes, **changes: Any) -> KeyChange:
    """A new head in place of the one before."""
    return make_new_key_change(
        head=head, replaces=sha256(replaces).digest(), **({"tokens": (), "attachments": {}} | changes)
    )


def make_alias_change(name: AliasName, target: KeyId | None, replaces: KeyId | None) -> AliasChange:
    """A change of one name."""
    return AliasChange(ACCOUNT, REGION, name, target, replaces)


def make_rewrapped_key(listed: KeyToRewrap, *, left_behind: bool = False) -> RewrapOutcome:
    """A listed key after rewrapping by a module."""
    head = b"new " + listed.resting.head
    tokens = () if left_behind else tuple(KeyTokenChange(n, NEW, b"new " + t) for n, t in listed.resting.tokens.items())
    replaces = sha256(listed.resting.head).digest()
    return RewrapOutcome(listed, KeyChange(listed.key_id, ACCOUNT, REGION, replaces, head, NEW, tokens), left_behind)
