"""An erasure drops a domain key only when its rotation has nothing left to wait for."""

from types import SimpleNamespace

import pytest

from keystead.admin.erasure.steps import Step, choose_step, is_quorum_for_drop
from keystead.core.domain_key_rotation.rotation import MISSING_BACKUP_REASON
from tests.simulators.shredded_key import ShreddedKey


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
        ({"obstacles": [f"{MISSING_BACKUP_REASON} yet"]}, Step.BACK_UP),
        ({"obstacles": [MISSING_BACKUP_REASON], "stage": "resealing"}, Step.WAIT),
    ],
)
def test_the_next_step(changes, step):
    droppable = {"number": 1, "stage": "retired", "paused": False, "trouble": "", "obstacles": []}
    assert choose_step(SimpleNamespace(**droppable | changes)) is step


def test_an_operator_outside_the_rule_is_no_quorum():
    assert not is_quorum_for_drop(ShreddedKey().domain.state, bytes(16))
