"""Builds domain changes from command-line arguments and from the responses of modules.

Each function raises FormatError for a name or ID that is not in the domain.
"""

import os
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.domain.goals import MIN_ID_PREFIX_DIGITS
from keystead.admin.domain.peers import LocalServicesClient
from keystead.core.domain import change_preview, change_request, quorum, rule_syntax
from keystead.core.domain.changes import could_removal_lose_hsm_keys
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC
from keystead.core.domain.placement import Attributes, ModuleOrOperatorAttributes
from keystead.core.domain.state import ID_SIZE, DomainSettings, DomainState, MemberRole, Operator, Permission
from keystead.core.key_text import (
    parse_openssh_public_key,
)
from keystead.core.text import decode_text, find_lookalike
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UnsatisfiableRule, UsageError
from keystead.host.arguments import parse_pairs
from keystead.host.small_files import read_small_file
from keystead.identifiers import DomainKeyId
from keystead.primitives.openssh import OperatorPublicKey

_FULL_ID_PATTERN: Final = re.compile(r"[0-9a-f]{32}")
_PUBLIC_KEY_LINE_PATTERN: Final = re.compile(r"(ssh|sk|ecdsa)-\S+ AAAA")
_PUBLIC_KEY_ADVICE: Final = "specify an OpenSSH public key file (.pub)"


def find_domain_key(state: DomainState, prefix: str) -> DomainKeyId:
    """Return the ID of the domain key that matches a hexadecimal prefix, or else that of a dropped one."""
    matches = [entry.id for entry in state.domain_keys if prefix and entry.id.hex().startswith(prefix.lower())]
    if not matches and len(prefix) >= MIN_ID_PREFIX_DIGITS:
        matches = [entry.id for entry in state.dropped if entry.id.hex().startswith(prefix.lower())]
    if len(matches) != 1:
        raise FormatError(f"{prefix!r} matches {'several domain keys' if matches else 'no domain key'}")
    return DomainKeyId(matches[0])


def find_module_id(state: DomainState, name: str) -> bytes:
    """Return the ID of the member with this name or ID prefix."""
    matches = [member.id for member in state.members if member.name == name]
    matches = matches or [member.id for member in state.members if name and member.id.hex().startswith(name.lower())]
    if len(matches) != 1:
        raise FormatError(f"{name!r} matches {'several modules' if matches else 'no module'} of the domain")
    return matches[0]


def build_change_to_remove_member(
    state: DomainState, name: str, *, lost: bool, loses_keys: bool = False
) -> change_request.RemoveMember:
    """Return the change that removes a security module from the domain.

    If the module is declared ``lost``, first check that its HSM does not hold the only copy of any customer key.
    """
    leaving = find_module_id(state, name)
    if lost:
        require_no_hsm_key_loss(state, (leaving,), loses_keys=loses_keys)
    return change_request.RemoveMember(leaving, lost)


def require_no_hsm_key_loss(state: DomainState, leaving: Collection[bytes], *, loses_keys: bool) -> None:
    """Raise ForbiddenError if removing these modules may remove the only HSM that holds some customer keys.

    With ``loses_keys``, the operator accepts that loss, and nothing is raised.
    """
    if could_removal_lose_hsm_keys(state, leaving) and not loses_keys:
        raise ForbiddenError(
            "some customer keys may exist only in the HSMs being removed, and would be lost with all data under them",
            "if those HSMs' modules still work, keep them until you have rotated the domain key; "
            "otherwise add --lose-keys",
        )


def build_change_to_add_operator(
    name: str, public_key: str | Path, permissions: Sequence[str]
) -> change_request.AddOperator:
    """Return the change that adds or updates an operator; raises NotFoundError if the key file is unusable."""
    try:
        granted = frozenset(Permission[name.upper()] for name in permissions)
        return change_request.AddOperator(Operator.from_public_key(name, read_public_key(public_key), granted))
    except KeyError as error:
        raise FormatError(f"{str(error.args[0]).lower()!r} is not the name of a permission") from None


def read_public_key(file: str | Path) -> OperatorPublicKey:
    """Parse a file, or the key itself: in a pod, standard input already carries the signing key."""
    text = str(file)
    try:
        content = os.fsencode(text) if _PUBLIC_KEY_LINE_PATTERN.match(text) else read_small_file(file)
        text = decode_text(content, "replace")
        return parse_openssh_public_key(content)
    except OSError as error:
        raise NotFoundError(f"cannot read {file}: {error.strerror}", _PUBLIC_KEY_ADVICE) from None
    except FormatError as error:
        location = find_lookalike(text)
        raise NotFoundError(
            f"invalid public key in {file}{location and ', '}{location}: {error}", _PUBLIC_KEY_ADVICE
        ) from None


def build_change_to_replace_settings(
    state: DomainState, retirement_ms: int | None, *, bounds_history: bool, salts_branch_ids: bool
) -> change_request.ReplaceDomainSettings:
    """Return a change of the given settings that keeps the others."""
    settings = DomainSettings(
        retirement_ms=state.parameters.retirement_ms if retirement_ms is None else retirement_ms,
        has_bounded_history=bounds_history or state.parameters.has_bounded_history,
        has_salted_branch_ids=salts_branch_ids or state.parameters.has_salted_branch_ids,
    )
    return change_request.ReplaceDomainSettings(settings)


def build_change_to_replace_rules(
    state: DomainState, default_rule: str, rules_by_kind: Sequence[str]
) -> change_request.ReplaceQuorumRules:
    """Return the change that replaces all quorum rules.

    Each entry of ``rules_by_kind`` is written as ``KIND=RULE``, and overrides ``default_rule`` for one kind of change.
    """
    routine = _parse_rules_by_kind(state, rules_by_kind)
    return change_request.ReplaceQuorumRules(quorum.QuorumRules(rule_syntax.parse_rule(default_rule, state), routine))


def _parse_rules_by_kind(state: DomainState, rules_by_kind: Sequence[str]) -> tuple[quorum.RuleForRequestKind, ...]:
    kinds = {change_preview.format_request_kind(kind): kind for kind in quorum.KEY_ROTATION_REQUEST_KINDS}
    rules = []
    for kind, words in parse_pairs(rules_by_kind, "--rule"):
        if kind not in kinds:
            raise FormatError(
                f"{kind!r} is not a kind of change that can have its own quorum rule; "
                f"choose from: {', '.join(sorted(kinds))}"
            )
        rules.append(quorum.RuleForRequestKind(kinds[kind], rule_syntax.parse_rule(words, state)))
    return tuple(sorted(rules, key=lambda rule: rule.kind))


def build_change_to_edit_rules(
    state: DomainState,
    default_rule: str | None,
    rules_by_kind: Sequence[str],
    replacements: Mapping[str, str],
    former_signers: Collection[bytes] = (),
) -> change_request.ReplaceQuorumRules:
    """Return the change that keeps the rules that are not given, and then replaces operators in all rules.

    One of the ``former_signers``, whom earlier rules have named, may already be replaced.
    """
    default = state.rules.constitutional if default_rule is None else rule_syntax.parse_rule(default_rule, state)
    given = _parse_rules_by_kind(state, rules_by_kind)
    given_kinds = {entry.kind for entry in given}
    kept = [entry for entry in state.rules.routine if entry.kind not in given_kinds]
    routine = sorted((*kept, *given), key=lambda entry: entry.kind)
    successors = _find_successors(state, quorum.QuorumRules(default, tuple(routine)), replacements, former_signers)
    routine = [
        quorum.RuleForRequestKind(entry.kind, quorum.replace_operators(entry.rule, successors)) for entry in routine
    ]
    default = quorum.replace_operators(default, successors)
    if options := list(_suggest_wider_rules(state, default, routine)):
        raise ForbiddenError(
            "the quorum of --constitutional must be able to sign every change, but another rule is stricter",
            f"add its operators to those rules, for example with: {' '.join(options)}",
        )
    return change_request.ReplaceQuorumRules(quorum.QuorumRules(default, tuple(routine)))


def _suggest_wider_rules(
    state: DomainState, default: quorum.Rule, routine: Sequence[quorum.RuleForRequestKind]
) -> Iterator[str]:
    """Yield an option for each rule that is stricter than the default one."""
    everyone = {operator.id for operator in state.operators}
    quorum.check_rules(quorum.QuorumRules(default), everyone)
    for entry in routine:
        try:
            quorum.check_rules(quorum.QuorumRules(default, (entry,)), everyone)
        except UnsatisfiableRule:
            operators = {*quorum.iter_operators(entry.rule), *quorum.iter_operators(default)}
            count = min(quorum.count_min_signers(entry.rule), quorum.count_min_signers(default))
            wider = rule_syntax.format_rule(quorum.OperatorThreshold(count, tuple(operators)), state)
            yield shlex.join(("--rule", f"{change_preview.format_request_kind(entry.kind)}={wider}"))


def _find_successors(
    state: DomainState, rules: quorum.QuorumRules, replacements: Mapping[str, str], former_signers: Collection[bytes]
) -> dict[bytes, bytes]:
    by_option = {f"--rule {change_preview.format_request_kind(entry.kind)}": entry.rule for entry in rules.routine}
    by_option["--constitutional"] = rules.constitutional
    successors: dict[bytes, bytes] = {}
    for old_name, new_name in replacements.items():
        old, new = (rule_syntax.find_operator(name, state.operators).id for name in (old_name, new_name))
        affected = [option for option, rule in by_option.items() if old in quorum.iter_operators(rule)]
        with_new = [option for option, rule in by_option.items() if new in quorum.iter_operators(rule)]
        if not affected and not (with_new and old in former_signers):
            raise FormatError(f"no quorum rule names {old_name}")
        if with_both := [option for option in affected if option in with_new]:
            raise ForbiddenError(
                f"a quorum rule names both {old_name} and {new_name}, and nobody can count twice",
                f"choose another successor, or use --keep and write these without {old_name}: {', '.join(with_both)}",
            )
        successors[old] = new
    return successors


def build_change_to_set_attributes(
    state: DomainState, name: str, attributes: Sequence[str]
) -> change_request.ReplaceDomainAttributes:
    """Return the change that replaces the attributes (such as ``place=frankfurt``) of a module or operator.

    ``name`` may also be the full ID of a module or operator that is not in the domain yet.
    """
    party_id, placement = _find_module_or_operator_id(state, name), state.placement
    others = [entry for entry in placement.parties if entry.id != party_id]
    given = [ModuleOrOperatorAttributes(party_id, _parse_attributes(attributes))] if attributes else []
    parties = tuple(sorted((*others, *given), key=lambda entry: entry.id))
    return change_request.ReplaceDomainAttributes(msgspec.structs.replace(placement, parties=parties))


def build_change_to_required_attributes(
    state: DomainState, target: str, attributes: Sequence[str]
) -> change_request.ReplaceDomainAttributes:
    """Return the change that sets which attributes all modules, or all approving operators, must have."""
    demanded = {f"required_of_{target}": _parse_attributes(attributes)}
    return change_request.ReplaceDomainAttributes(msgspec.structs.replace(state.placement, **demanded))


def _parse_attributes(texts: Sequence[str]) -> Attributes:
    try:
        return msgspec.convert(sorted(set(texts)), Attributes)
    except msgspec.ValidationError:
        raise FormatError(
            "the attributes are invalid: use at most 32, in the form name=value, such as place=frankfurt. "
            "Each is limited to 128 characters: letters, digits and any of '._-:/+'"
        ) from None


def _find_module_or_operator_id(state: DomainState, name: str) -> bytes:
    """Return the ID of the module or operator with this name or ID."""
    named: list[bytes] = [member.id for member in state.members if member.name == name]
    named += [operator.id for operator in state.operators if operator.name == name]
    if len(named) == 1:
        return named[0]
    if _FULL_ID_PATTERN.fullmatch(name) is None:
        problem = "several modules or operators are named" if named else "no module or operator is named"
        raise FormatError(f"{problem} {name!r}; specify the full ID, which works even before joining the domain")
    return bytes.fromhex(name)


def build_change_to_drop_domain_key(
    state: DomainState, peers: LocalServicesClient, key: str, park: Sequence[str], *, loses_keys: bool = False
) -> change_request.DropDomainKey:
    """Return the change that drops (permanently destroys) a domain key.

    Each active security module must also replace its sealing key, with which it receives domain keys, so that the old
    one can be destroyed. ``park`` lists the modules to remove from the domain instead.

    Raises ForbiddenError if customer keys may exist only in the HSMs of those modules, unless ``loses_keys`` is true.
    """
    dropping = find_domain_key(state, key)
    if state.find_domain_key(dropping) is None:  # dropped already, so no module is asked for a new key
        return change_request.DropDomainKey(dropping, (), ())
    parked = frozenset(find_module_id(state, name) for name in park)
    if parked:
        require_no_hsm_key_loss(state, parked, loses_keys=loses_keys)
    offers = peers.collect_offers(dropping)
    for member in state.members:
        if member.role is MemberRole.ACTIVE and member.id not in parked and member.id not in offers:
            raise FormatError(
                f"{member.name} does not respond: start it, or add '--park {member.name}', "
                "which removes the module from the domain as part of this change"
            )
    included = tuple(offers[member.id] for member in state.members if member.id in offers and member.id not in parked)
    return change_request.DropDomainKey(dropping, included, tuple(sorted(parked)))


def build_change_to_renew_sealing_key(
    state: DomainState, peers: LocalServicesClient, address: str
) -> change_request.RenewSealingKey:
    """Return the change that replaces a member's sealing key, for an active member with one that is generated now."""
    offer = peers.fetch_offer(address)
    if PROPOSED_SEALING_KEY_CODEC.decode(offer).member in state.active_member_ids:
        # A module repeats a pending offer, whose private key a copy of its disk has. An offer for a drop displaces it.
        peers.fetch_offer(address, bytes(ID_SIZE))
        offer = peers.fetch_offer(address)
    return change_request.RenewSealingKey(offer)


def build_change_to_abandon_token(
    state: DomainState, peers: LocalServicesClient, token: str | None, lost: Sequence[str]
) -> change_request.AbandonPendingDomainToken | str:
    """Return a domain change that cancels a pending domain token: one that is approved but not yet installed.

    ``token`` is the token's hash in hexadecimal. The default is the token that is being installed. If there is
    none, a sentence says so.

    ``lost`` lists the modules to declare destroyed. If the pending token would add one of them, the domain does not
    list that module yet, so its ID is queried from the coordinator.
    """
    try:
        successor = peers.fetch_pending_token_hash() if token is None else bytes.fromhex(token)
    except ValueError:
        raise FormatError(
            f"--token must be a hash in hexadecimal, not {token!r}; omit it to cancel the pending change"
        ) from None
    if successor is None:
        return "no change is being installed, so there is none to abandon"
    ids = {_find_lost_module(state, peers, name) for name in lost}
    return change_request.AbandonPendingDomainToken(successor, tuple(sorted(ids)))


def _find_lost_module(state: DomainState, peers: LocalServicesClient, name: str) -> bytes:
    if _FULL_ID_PATTERN.fullmatch(name):
        return bytes.fromhex(name)
    try:
        return find_module_id(state, name)
    except FormatError:
        joining = peers.find_modules(name)
        if len(joining) != 1:
            raise
        return joining[0]


def build_change_to_discard_damaged_data(
    peers: LocalServicesClient, keys: Sequence[str]
) -> change_request.DiscardDamagedKeys | str:
    """Return a domain change that deletes the undecryptable parts of the given customer keys.

    If none of them is damaged, a sentence says so. Raises NotFoundError for an unknown key.
    """
    limit = change_request.MAX_KEYS_PER_DISCARD
    if len(keys) > limit:
        raise UsageError(f"{len(keys)} keys are too many for one request", f"name at most {limit}")
    damage_by_key = {damaged.key: damaged for damaged in map(peers.find_damage_in_key_record, keys) if damaged}
    if not damage_by_key:
        return f"there is nothing to discard, because these keys are not damaged: {', '.join(keys)}"
    return change_request.DiscardDamagedKeys(tuple(damage_by_key[key] for key in sorted(damage_by_key)))


def build_change_to_recover_domain(
    state: DomainState,
    peers: LocalServicesClient,
    keep: Sequence[str],
    add: Sequence[str],
    offline: Sequence[str] = (),
    *,
    loses_keys: bool = False,
) -> change_request.RecoverDomain:
    """Return the disaster recovery change, which replaces the domain's list of members.

    The modules in ``keep`` and ``add`` become active members, and those in ``offline`` become recovery members. All
    other members are removed.
    """
    roles = {find_module_id(state, name): MemberRole.ACTIVE for name in keep}
    roles |= {find_module_id(state, name): MemberRole.RECOVERY for name in offline}
    require_no_hsm_key_loss(state, state.active_member_ids.difference(roles), loses_keys=loses_keys)
    members = [msgspec.structs.replace(member, role=roles[member.id]) for member in state.members if member.id in roles]
    for name, address in parse_pairs(add, "--add"):
        members.append(peers.fetch_module_public_keys(address, name))
    return change_request.RecoverDomain(tuple(sorted(members, key=lambda member: member.id)))
