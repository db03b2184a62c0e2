"""An erasure drops a domain key only when its rotation has nothing left to wait for."""

import pytest
from msgspec.structs import replace

from keystead.admin.erasure.steps import Step, choose_step, is_quorum_for_drop
from keystead.core.domain_key_rotation.rotation import MISSING_BACKUP_REASON
from keystead.core.protocols.coordination import RESPONSE_CODEC, RotationStatus
from keystead.services.coordinator.domain_key_rotation.orders import add_obstacle_codes
from tests.simulators.shredded_key import ShreddedKey

DROPPABLE = RotationStatus(bytes(32), 1, 0, "retired", "order", 0, False, 0, 0, 0, 0, 0, (), None, (), "", ())  # noqa: FBT003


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
        ({"obstacles": [MISSING_BACKUP_REASON]}, Step.BACK_UP),
        ({"obstacles": [MISSING_BACKUP_REASON], "stage": "resealing"}, Step.WAIT),
    ],
)
def test_the_next_step(changes, step):
    status = replace(DROPPABLE, **changes)
    for sent in (status, add_obstacle_codes(status)):
        assert choose_step(RESPONSE_CODEC.decode(RESPONSE_CODEC.encode(sent))) is step


def test_the_code_of_an_obstacle_counts_and_not_its_sentence():
    status = add_obstacle_codes(replace(DROPPABLE, obstacles=(MISSING_BACKUP_REASON,)))
    assert choose_step(replace(status, obstacles=("take a backup",))) is Step.BACK_UP
    assert choose_step(replace(status, obstacle_codes=("a-code-of-a-later-version",))) is Step.WAIT


def test_an_operator_outside_the_rule_is_no_quorum():
    assert not is_quorum_for_drop(ShreddedKey().domain.state, bytes(16))
