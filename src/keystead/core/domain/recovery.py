"""Plans how a domain continues with new modules when only a recovery member is left.

One change is enough, unless the domain requires attributes of its modules. A quorum must then give these to the new
modules first, which needs an active member. In that case the domain continues with only the recovery member, assigns
the attributes, and admits the new modules last.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from keystead.core.domain.change_request import ChangePlacement, Recover
from keystead.core.domain.placement import Party
from keystead.core.domain.state import DomainState, Member, MemberRole


def next_change(state: DomainState, returning: Member, new: Sequence[Member]) -> Recover | ChangePlacement:
    """Return the next change toward a domain that consists of the recovery member and these new modules."""
    placement, active = state.placement, replace(returning, role=MemberRole.ACTIVE)
    lacking = [one for one in new if placement.lacking(one.id, placement.of_modules)]
    if not lacking:
        return Recover(tuple(sorted((active, *new), key=lambda member: member.id)))
    if state.members != (active,):
        return Recover((active,))
    parties = {party.id: party for party in placement.parties}
    for one in lacking:
        attributes = {*placement.of_modules, *placement.by_party.get(one.id, ())}
        parties[one.id] = Party(one.id, tuple(sorted(attributes)))
    return ChangePlacement(replace(placement, parties=tuple([parties[party] for party in sorted(parties)])))
