"""Recognizes a domain change whose goal holds already, so that its command can be repeated.

The modules refuse such a change. Only the verified documents count as evidence, so an unknown name stays an error.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from keystead.core.domain import change_request as kinds
from keystead.core.domain.change_preview import format_module_name, format_short_id
from keystead.core.domain.holders import mark_sealing_keys_destroyed, verify_destruction_attestation
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC
from keystead.core.domain.state import DomainState, Member, Operator
from keystead.errors import Refusal, StateMismatch

MIN_ID_PREFIX_DIGITS: Final = 8
"""A misspelt name must not pass for the ID of somebody who has left."""


def find_removed[T: (Member, Operator)](
    name: str, states: Sequence[DomainState], list_parties: Callable[[DomainState], Sequence[T]]
) -> T | None:
    """Return the last module or operator with this name or ID, if the last state has none that ever had it."""
    is_prefix = len(name) >= MIN_ID_PREFIX_DIGITS
    matches = [
        party
        for state in states
        for party in list_parties(state)
        if party.name == name or (is_prefix and party.id.hex().startswith(name.lower()))
    ]
    remaining = {party.id for party in list_parties(states[-1])}
    return matches[-1] if matches and remaining.isdisjoint(party.id for party in matches) else None


def describe_reached_goal(state: DomainState, change: kinds.DomainChange) -> str:
    """Say why a change has nothing to do; empty if it has."""
    candidates = (_judge_parties(state, change), _judge_domain_keys(state, change), _judge_settings(state, change))
    return next((sentence for holds, sentence in candidates if holds), "")


def _judge_parties(state: DomainState, change: kinds.DomainChange) -> tuple[bool, str]:  # noqa: PLR0911 - one for each kind
    match change:
        case kinds.AddMember():
            return _has_member(state, change.member), f"{change.member.name} is already a member"
        case kinds.AddOperator():
            return change.operator in state.operators, f"{change.operator.name} already has that key and permissions"
        case kinds.AddHost():
            names = {(operator.id, operator.name) for operator in state.operators}
            has_operators = all((operator.id, operator.name) in names for operator in change.operators)
            has_members = all(_has_member(state, member) for member in change.members)
            return has_operators and has_members, "the host is already in the domain"
        case kinds.RemoveMember():
            return _has_left(state, change.member), f"the module {format_short_id(change.member)} is already removed"
        case kinds.RemoveOperator():
            sentence = f"the operator {format_short_id(change.operator)} is already removed"
            return change.operator in state.removed_operators, sentence
        case kinds.RemoveHost():
            have_modules_left = all(_has_left(state, member) for member in change.members)
            have_services_left = set(change.operators).issubset(state.removed_operators)
            return have_modules_left and have_services_left, "the hosts are already removed"
        case kinds.RecoverDomain():
            return change.members == state.members, "the domain already has exactly these members"
        case _:
            return False, ""


def _has_member(state: DomainState, wanted: Member) -> bool:
    """Sealing keys are not compared, because each drop replaces them."""
    member = state.members_by_id.get(wanted.id)
    return member is not None and (member.name, member.role) == (wanted.name, wanted.role)


def _has_left(state: DomainState, module: bytes) -> bool:
    return module not in state.members_by_id and any(holder.module == module for holder in state.holders)


def _judge_domain_keys(state: DomainState, change: kinds.DomainChange) -> tuple[bool, str]:
    match change:
        case kinds.RetireDomainKey() | kinds.DropDomainKey() if any(key.id == change.key for key in state.dropped):
            return True, f"the domain key {format_short_id(change.key)} is already dropped"
        case kinds.RetireDomainKey():
            sentence = f"the domain key {format_short_id(change.key)} is already retired"
            return change.key in state.retired_key_ids, sentence
        case kinds.ReinstateDomainKey():
            active = {key.id for key in state.domain_keys} - state.retired_key_ids
            return change.key in active, f"the domain key {format_short_id(change.key)} is already active"
        case kinds.RenewSealingKey() | kinds.MarkSealingKeysDestroyed():
            with suppress(Refusal):  # the preview of the change explains it
                return _judge_sealing_keys(state, change)
        case _:
            pass
    return False, ""


def _judge_sealing_keys(
    state: DomainState, change: kinds.RenewSealingKey | kinds.MarkSealingKeysDestroyed
) -> tuple[bool, str]:
    if isinstance(change, kinds.RenewSealingKey):
        offer = PROPOSED_SEALING_KEY_CODEC.decode(change.offer)
        is_in_use = any((member.id, member.sealing) == (offer.member, offer.sealing) for member in state.members)
        return is_in_use, f"{format_module_name(offer.member, state)} already uses the offered key"
    module, version = verify_destruction_attestation(state.domain, change.attestation)
    try:
        mark_sealing_keys_destroyed(state.holders, module, version)
    except StateMismatch:
        ended = [holder for holder in state.holders if holder.module == module and holder.until]
        sentence = f"the old keys of {format_module_name(module, state)} are already recorded as destroyed"
        return bool(ended) and not any(holder.may_still_exist for holder in ended), sentence
    return False, ""


def _judge_settings(state: DomainState, change: kinds.DomainChange) -> tuple[bool, str]:
    match change:
        case kinds.ReplaceQuorumRules():
            return change.rules == state.rules, "the domain already has these rules"
        case kinds.ReplaceDomainSettings():
            return change.parameters == state.parameters, "the domain already has these settings"
        case kinds.ReplaceDomainAttributes():
            return change.placement == state.placement, "the domain already has these attributes"
        case _:
            return False, ""
