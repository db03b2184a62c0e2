"""Decides what an erasure needs next from the domain key rotation. The coordinator and the modules enforce it."""

from collections.abc import Sequence
from enum import Enum, auto

from keystead.admin.erasure.survey import Erasure
from keystead.core.domain.quorum import RequestKind, require_quorum
from keystead.core.domain.state import DomainState
from keystead.core.domain_key_rotation.rotation import FINAL_STAGES, RotationStage
from keystead.core.failures import FailureCode
from keystead.core.protocols.coordination import RotationStatus
from keystead.errors import QuorumNotMet
from keystead.identifiers import DomainKeyId, OperatorId


class Step(Enum):
    """The next step towards the drop."""

    BEGIN = auto()
    RESUME = auto()
    REPAIR = auto()
    WAIT = auto()
    BACK_UP = auto()
    DROP = auto()


def choose_step(status: RotationStatus) -> Step:
    """Return the next step for the latest rotation."""
    if not status.number or RotationStage[status.stage.upper()] in FINAL_STAGES:
        return Step.BEGIN
    applies = {
        Step.RESUME: status.paused,
        Step.REPAIR: status.trouble,
        Step.WAIT: RotationStage[status.stage.upper()] is not RotationStage.RETIRED,
        Step.BACK_UP: FailureCode.DROP_NEEDS_BACKUP in status.list_obstacle_codes(),
        Step.DROP: not status.obstacles,
    }
    return next((step for step, is_next in applies.items() if is_next), Step.WAIT)


def describe_wait(status: RotationStatus) -> str:
    """Say what a running rotation is waiting for, as ``--json`` quotes it."""
    return f"waiting for rotation {status.number} ({status.stage}): {explain_wait(status)}"


def explain_wait(status: RotationStatus) -> str:
    """Return the reason why a running rotation is not ready for its drop."""
    if status.trouble:
        return status.trouble
    stage = RotationStage[status.stage.upper()]
    if stage is RotationStage.RETIRED:
        return next(iter(status.obstacles), "it is not finished")
    if stage is RotationStage.RESEALED:
        return "all keys are re-encrypted; the old domain keys go out of use next, by default after a minute"
    if status.left:
        return f"keys left to re-encrypt: {status.left}"
    return "the services are changing to the new domain key"


def find_spared_keys(erasures: Sequence[Erasure]) -> dict[DomainKeyId, Erasure]:
    """Return the domain keys that an undeletion needs and no final erasure waits for, each with its latest deletion."""
    awaited = {key for erasure in erasures if not erasure.reversible_until for key in erasure.awaited}
    by_date = sorted(erasures, key=lambda erasure: erasure.reversible_until)
    # A deleted key is lost with any one of its domain keys, and then has no use for the others.
    return {key: erasure for erasure in by_date if not erasure.domain_keys & awaited for key in erasure.domain_keys}


def is_quorum_for_drop(state: DomainState, operator: OperatorId) -> bool:
    """Return whether this operator alone may drop a domain key."""
    try:
        require_quorum(state.rules.get_rule(RequestKind.DROP_DOMAIN_KEY), {operator})
    except QuorumNotMet:
        return False
    return True
