"""Decides whether a rotation heals, so that an earlier copy of a module's disk does not open the new domain key.

A new domain key is encrypted to the members' sealing keys. A rotation heals if it replaces those first.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Final

import msgspec

from keystead.core.domain.change_preview import format_module_name
from keystead.core.domain.change_request import ChangeRequest, RenewSealingKey
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC, apply_offer
from keystead.core.domain.state import DomainState, Holder, MemberRole, RootSlotKind
from keystead.errors import StateMismatch
from keystead.identifiers import ModuleId

RENEWAL_LIFETIME_MS: Final = 24 * 60 * 60 * 1000
_DROPS_THAT_PRUNE: Final = 2
_NOT_RENEWED: Final = "not renewed for this rotation"
_REASON_BY_SLOT: Final = {
    RootSlotKind.FILE: _NOT_RENEWED,
    RootSlotKind.MEMORY: "root secret in memory, so a copy of the disk lacks it",
    RootSlotKind.PKCS11: "root secret in an HSM, so a copy of the disk lacks it",
}


class Healing(msgspec.Struct, frozen=True):
    """What a rotation has done about earlier copies of the members."""

    healed: bool | None
    """Whether all active members with a root secret in a file, and at least one, were renewed. None if unknown."""
    renewed: Sequence[str] = ()
    left_out: dict[str, str] = {}
    """The reason for each other member, by name."""


def list_renewable_members(state: DomainState) -> list[ModuleId]:
    """Return the members that a rotation renews. Others have no root secret on a host's disk."""
    active = (member for member in state.members if member.role is MemberRole.ACTIVE)
    return [member.id for member in active if member.slot is RootSlotKind.FILE]


def build_renewal(
    state: DomainState, state_hash: bytes, member: ModuleId, challenge: bytes, offers: tuple[bytes, bytes]
) -> RenewSealingKey:
    """Return the change that gives a member a sealing key that is younger than ``challenge``; raises Refusal.

    A module repeats a pending offer, whose private key a copy has. So the first of ``offers`` has displaced that, by
    naming the random ``challenge`` as the domain key to drop, and the second is the one to install.
    """
    displacing, fresh = offers
    displaced = apply_offer(state, state_hash, challenge, displacing)
    renewed = apply_offer(state, state_hash, b"", fresh)
    if {displaced.id, renewed.id} != {member} or renewed.slot is not RootSlotKind.FILE:
        raise StateMismatch("the new public key is not that of the module with a root secret in a file that was asked")
    # Stops a link, coordinator or pod (T5, T13) from passing on an offer that it has kept since before the copy.
    if PROPOSED_SEALING_KEY_CODEC.decode(fresh).number <= PROPOSED_SEALING_KEY_CODEC.decode(displacing).number:
        raise StateMismatch("the new public key is older than this command")
    return RenewSealingKey(fresh)


def judge_rotation(
    state: DomainState, old_keys: Collection[bytes], begun: int, read_request: Callable[[int], ChangeRequest | None]
) -> Healing:
    """Judge a rotation by the domain's history. ``read_request`` returns the request of a version, unless it is pruned.

    A renewal counts if it came after the old domain keys, and its request had not expired when the rotation began.
    """
    start = max((key.added_version for key in state.all_domain_keys if key.id in old_keys), default=0)
    later = (key.added_version for key in state.all_domain_keys if key.added_version > start)
    added = min(later, default=state.version + 1)
    drops = sum(key.dropped_version > added for key in state.dropped)
    if state.parameters.has_bounded_history and drops >= _DROPS_THAT_PRUNE:
        return Healing(None)
    renewed = set()
    for holder in _list_recipients(state, added):
        request = read_request(holder.since) if holder.since > start else None
        if request is not None and isinstance(request.change, RenewSealingKey) and request.expires >= begun:
            renewed.add(holder.module)
    return summarize_renewals(state, added, renewed)


def summarize_renewals(state: DomainState, added_version: int, renewed: Collection[bytes]) -> Healing:
    """Return the result of these members' renewals for the domain key that a version adds."""
    offline = {member.id for member in state.members if member.role is MemberRole.RECOVERY}
    left_out = {}
    for holder in _list_recipients(state, added_version):
        if holder.module not in renewed:
            reason = "offline, so renew it by hand" if holder.module in offline else _REASON_BY_SLOT[holder.slot]
            left_out[format_module_name(holder.module, state)] = reason
    names = sorted(format_module_name(module, state) for module in renewed)
    return Healing(bool(names) and _NOT_RENEWED not in left_out.values(), names, dict(sorted(left_out.items())))


def _list_recipients(state: DomainState, version: int) -> list[Holder]:
    return [holder for holder in state.holders if holder.since < version and not 0 < holder.until <= version]
