"""Builds domain changes from command-line arguments and from the responses of modules.

Each function raises FormatError for a name or ID that is not in the domain.
"""

import re
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.domain.peers import HostPeers
from keystead.core.domain import change_preview, change_request, quorum, rule_text
from keystead.core.domain.changes import may_lose_hsm_keys
from keystead.core.domain.placement import Attributes, Party
from keystead.core.domain.state import DomainState, MemberRole, Operator, Permission
from keystead.core.text import decode_text, find_lookalike
from keystead.errors import ForbiddenError, FormatError, NotFoundError
from keystead.identifiers import DomainKeyId
from keystead.primitives.openssh import OperatorPublic

_ID: Final = re.compile(r"[0-9a-f]{32}")
_PUBLIC_KEY: Final = "specify an OpenSSH public key file (.pub)"


def domain_key(state: DomainState, digits: str) -> DomainKeyId:
    """Return the ID of the domain key that matches a hexadecimal prefix."""
    found = [entry.id for entry in state.domain_keys if digits and entry.id.hex().startswith(digits.lower())]
    if len(found) != 1:
        raise FormatError(f"{digits!r} matches {'several domain keys' if found else 'no domain key'}")
    return DomainKeyId(found[0])


def module_id(state: DomainState, name: str) -> bytes:
    """Return the ID of the member with this name or ID prefix."""
    found = [member.id for member in state.members if member.name == name]
    found = found or [member.id for member in state.members if name and member.id.hex().startswith(name.lower())]
    if len(found) != 1:
        raise FormatError(f"{name!r} matches {'several modules' if found else 'no module'} of the domain")
    return found[0]


def removal_change(
    state: DomainState, name: str, *, lost: bool, loses_keys: bool = False
) -> change_request.RemoveMember:
    """Return the change that removes a member. If it is ``lost``, ``check_hsm_keys`` applies."""
    leaving = module_id(state, name)
    if lost:
        check_hsm_keys(state, (leaving,), loses_keys=loses_keys)
    return change_request.RemoveMember(leaving, lost)


def check_hsm_keys(state: DomainState, leaving: Collection[bytes], *, loses_keys: bool) -> None:
    """Raise ForbiddenError if customer keys would be lost with these members, unless ``loses_keys`` accepts it."""
    if may_lose_hsm_keys(state, leaving) and not loses_keys:
        raise ForbiddenError(
            "customer keys and all data under them may be lost: no other hardware security module has them",
            "if the module still works, keep it and rotate the domain key first; otherwise add --lose-keys",
        )


def operator_change(name: str, public_key: Path, permissions: Sequence[str]) -> change_request.AddOperator:
    """Return the change that adds or updates an operator; raises NotFoundError if the key file is unusable."""
    try:
        granted = frozenset(Permission[name.upper()] for name in permissions)
        return change_request.AddOperator(Operator.of(name, _public(public_key), granted))
    except KeyError as error:
        raise FormatError(f"there is no permission {str(error.args[0]).lower()!r}") from None


def _public(file: Path) -> OperatorPublic:
    text = ""
    try:
        text = decode_text(file.read_bytes())
        return OperatorPublic.from_line(text)
    except OSError as error:
        raise NotFoundError(f"cannot read {file}: {error.strerror}", _PUBLIC_KEY) from None
    except FormatError as error:
        where = find_lookalike(text)
        raise NotFoundError(f"{file}{where and ', '}{where}: {error}", _PUBLIC_KEY) from None


def rules_change(state: DomainState, constitutional: str, routine: Sequence[str]) -> change_request.ChangeRules:
    """Return the change that replaces all quorum rules. Each routine rule has the format ``KIND=RULE``."""
    kinds = {change_preview.kind_label(kind): kind for kind in quorum.ROUTINE}
    rules = []
    for text in routine:
        kind, separator, words = text.partition("=")
        if not separator or kind not in kinds:
            raise FormatError(f"{kind!r} is not a routine kind of request; choose from: {', '.join(sorted(kinds))}")
        rules.append(quorum.RoutineRule(kinds[kind], rule_text.parse_rule(words, state)))
    ordered = tuple(sorted(rules, key=lambda rule: rule.kind))
    return change_request.ChangeRules(quorum.Rules(rule_text.parse_rule(constitutional, state), ordered))


def attributes_change(state: DomainState, name: str, attributes: Sequence[str]) -> change_request.ChangePlacement:
    """Return the change that replaces a module's or operator's attributes. ``name`` may be an ID not yet added."""
    party, placement = _party(state, name), state.placement
    others = [one for one in placement.parties if one.id != party]
    given = [Party(party, _attributes(attributes))] if attributes else []
    parties = tuple(sorted((*others, *given), key=lambda one: one.id))
    return change_request.ChangePlacement(msgspec.structs.replace(placement, parties=parties))


def demands_change(state: DomainState, of: str, attributes: Sequence[str]) -> change_request.ChangePlacement:
    """Return the change that requires exactly these attributes of all modules, or of all governing operators."""
    demanded = {f"of_{of}": _attributes(attributes)}
    return change_request.ChangePlacement(msgspec.structs.replace(state.placement, **demanded))


def _attributes(texts: Sequence[str]) -> Attributes:
    try:
        return msgspec.convert(sorted(set(texts)), Attributes)
    except msgspec.ValidationError:
        raise FormatError(
            "write attributes as name=value, such as place=frankfurt: at most 32, of up to 128 letters, digits and "
            "any of . _ - : / +"
        ) from None


def _party(state: DomainState, name: str) -> bytes:
    """Return the ID of the module or operator with this name or ID."""
    named: list[bytes] = [member.id for member in state.members if member.name == name]
    named += [operator.id for operator in state.operators if operator.name == name]
    if len(named) == 1:
        return named[0]
    if _ID.fullmatch(name) is None:
        what = "several modules and operators have" if named else "no module or operator has"
        raise FormatError(f"{what} the name {name!r}; use the full ID, which also works before it is added")
    return bytes.fromhex(name)


def drop_change(
    state: DomainState, peers: HostPeers, key: str, park: Sequence[str], *, loses_keys: bool = False
) -> change_request.DropDomainKey:
    """Return the change that drops a domain key.

    Every active member must offer a new sealing key, unless it is parked and leaves the domain. Raises ForbiddenError
    as ``check_hsm_keys`` does.
    """
    parked = frozenset(module_id(state, name) for name in park)
    if parked:
        check_hsm_keys(state, parked, loses_keys=loses_keys)
    dropping = domain_key(state, key)
    offers = peers.offers(dropping)
    for member in state.members:
        if member.role is MemberRole.ACTIVE and member.id not in parked and member.id not in offers:
            raise FormatError(
                f"{member.name} does not respond: start it, or remove it from the domain with --park {member.name}"
            )
    included = tuple(offers[member.id] for member in state.members if member.id in offers and member.id not in parked)
    return change_request.DropDomainKey(dropping, included, tuple(sorted(parked)))


def abandon_change(
    state: DomainState, peers: HostPeers, token: str | None, lost: Sequence[str]
) -> change_request.Abandon:
    """Return the change that abandons the domain token with this hexadecimal hash.

    The default is the token being installed. A lost module that this token would add is not in the state yet, so its ID
    is queried from the coordinator.
    """
    try:
        successor = peers.in_flight() if token is None else bytes.fromhex(token)
    except ValueError:
        raise FormatError(f"{token!r} is not a hash") from None
    ids = {_find_lost_module(state, peers, name) for name in lost}
    return change_request.Abandon(successor, tuple(sorted(ids)))


def _find_lost_module(state: DomainState, peers: HostPeers, name: str) -> bytes:
    if _ID.fullmatch(name):
        return bytes.fromhex(name)
    try:
        return module_id(state, name)
    except FormatError:
        joining = peers.find_modules(name)
        if len(joining) != 1:
            raise
        return joining[0]


def discard_change(peers: HostPeers, keys: Sequence[str]) -> change_request.DiscardDamaged:
    """Return the change that discards damaged parts of customer keys; raises NotFoundError for an intact key."""
    found = {damaged.key: damaged for damaged in map(peers.damage, keys)}
    return change_request.DiscardDamaged(tuple(found[key] for key in sorted(found)))


def recover_change(
    state: DomainState, peers: HostPeers, keep: Sequence[str], add: Sequence[str], offline: Sequence[str] = ()
) -> change_request.Recover:
    """Return the change that continues the domain with only these members.

    ``keep`` and ``add`` become active members, and ``offline`` become recovery members.
    """
    roles = {module_id(state, name): MemberRole.ACTIVE for name in keep}
    roles |= {module_id(state, name): MemberRole.RECOVERY for name in offline}
    members = [msgspec.structs.replace(member, role=roles[member.id]) for member in state.members if member.id in roles]
    for path in add:
        name, separator, address = path.partition("=")
        if not separator:
            raise FormatError(f"{path!r} is not NAME=ADDRESS")
        members.append(peers.member(address, name))
    return change_request.Recover(tuple(sorted(members, key=lambda member: member.id)))
