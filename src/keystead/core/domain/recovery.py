"""Plans how a domain continues with new modules when only a recovery member is left.

One change request is enough, unless the domain requires its modules to have attributes, such as a location. A quorum
must then assign these to the new modules before they join, and only an active member can issue the token for that
change. In that case there are three changes: make the recovery member the only active member, assign the attributes,
and add the new modules.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from keystead.core.domain.change_request import RecoverDomain, ReplaceDomainAttributes
from keystead.core.domain.placement import ModuleOrOperatorAttributes
from keystead.core.domain.state import DomainState, Member, MemberRole


def plan_next_disaster_recovery_step(
    state: DomainState, recovery_member: Member, new: Sequence[Member]
) -> RecoverDomain | ReplaceDomainAttributes:
    """Return the next change to make to the domain during disaster recovery.

    After the last change, the domain consists of ``recovery_member`` and the modules in ``new``.
    """
    placement, active = state.placement, replace(recovery_member, role=MemberRole.ACTIVE)
    lacking = [module for module in new if placement.find_missing_attributes(module.id, placement.required_of_modules)]
    if not lacking:
        return RecoverDomain(tuple(sorted((active, *new), key=lambda member: member.id)))
    if state.members != (active,):
        return RecoverDomain((active,))
    parties = {party.id: party for party in placement.parties}
    for module in lacking:
        attributes = {*placement.required_of_modules, *placement.by_module_or_operator_id.get(module.id, ())}
        parties[module.id] = ModuleOrOperatorAttributes(module.id, tuple(sorted(attributes)))
    return ReplaceDomainAttributes(replace(placement, parties=tuple([parties[party] for party in sorted(parties)])))
