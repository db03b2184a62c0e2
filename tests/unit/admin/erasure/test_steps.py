"""An erasure drops a domain key only when its rotation has nothing left to wait for."""

import pytest
from msgspec.structs import replace

from keystead.admin.erasure.steps import Step, choose_step, is_quorum_for_drop
from keystead.core.protocols.coordination import RESPONSE_CODEC, RotationStatus
from tests.simulators.shredded_key import ShreddedKey

NO_BACKUP = {"obstacles": ["any words"], "obstacle_codes": ["drop-needs-backup"]}
DROPPABLE = RotationStatus(bytes(32), 1, 0, "retired", "order", 0, False, 0, 0, 0, 0, 0, (), None, (), "", (), ())  # noqa: FBT003


@pytest.mark.parametrize(
    ("changes", "step"),
    [
        ({}, Step.DROP),
        ({"number": 0}, Step.BEGIN),
        ({"stage": "aborted"}, Step.BEGIN),
        ({"stage": "resealed"}, Step.WAIT),
        ({"paused": True}, Step.RESUME),
        ({"trouble": "modules refuse 1 records"}, Step.REPAIR),
        ({"obstacles": ["replicas of the database may lack rewrapped keys"]}, Step.WAIT),
        (NO_BACKUP, Step.BACK_UP),
        (NO_BACKUP | {"stage": "resealing"}, Step.WAIT),
        (NO_BACKUP | {"obstacle_codes": ["a-code-of-a-later-version"]}, Step.WAIT),
    ],
)
def test_the_next_step(changes, step):
    status = replace(DROPPABLE, **changes)
    assert choose_step(RESPONSE_CODEC.decode(RESPONSE_CODEC.encode(status))) is step


def test_an_operator_outside_the_rule_is_no_quorum():
    assert not is_quorum_for_drop(ShreddedKey().domain.state, bytes(16))
