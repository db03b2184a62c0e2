"""Tests for the size of rewrapping frames."""

import pytest

from keystead.core.protocols.module_session.rewrapping import MAX_RECORDS_PER_REWRAP_REQUEST
from keystead.services.coordinator.domain_key_rotation.rewrapping import (
    KEYS_PER_BATCH_WHILE_BUSY,
    KEYS_PER_BATCH_WHILE_IDLE,
    SECONDS_UNTIL_MODULES_COUNT_AS_IDLE,
    choose_batch_size,
)


@pytest.mark.parametrize(
    ("calm", "keys"),
    [
        (0.0, KEYS_PER_BATCH_WHILE_BUSY),
        (SECONDS_UNTIL_MODULES_COUNT_AS_IDLE - 0.001, KEYS_PER_BATCH_WHILE_BUSY),
        (SECONDS_UNTIL_MODULES_COUNT_AS_IDLE, KEYS_PER_BATCH_WHILE_IDLE),
        (1000 * SECONDS_UNTIL_MODULES_COUNT_AS_IDLE, KEYS_PER_BATCH_WHILE_IDLE),
    ],
)
def test_frames_are_large_only_while_modules_are_idle(calm: float, keys: int) -> None:
    """A single customer's request makes them small again for a while."""
    assert choose_batch_size(calm) == keys


def test_no_frame_exceeds_the_protocols_limit() -> None:
    """This holds for the largest frames."""
    assert KEYS_PER_BATCH_WHILE_BUSY < KEYS_PER_BATCH_WHILE_IDLE <= MAX_RECORDS_PER_REWRAP_REQUEST
