"""When the key that seals session tokens is replaced."""

import pytest
from msgspec.structs import replace

from keystead.core.identities.store import SealingKey, needs_new_session_key
from tests.unit.core.identities.example_stores import EMPTY_STORE

DAY_MS = 86_400_000


@pytest.mark.parametrize(("age_days", "is_due"), [(29, False), (30, True), (-1, False), (-365, True)])
def test_a_key_is_replaced_if_it_is_old_or_from_a_clock_that_was_far_ahead(age_days, is_due):
    created = 20_000 * DAY_MS
    stored = replace(EMPTY_STORE, session_keys=(SealingKey(1, bytes(32), created_at=created),))
    assert needs_new_session_key(stored, created + age_days * DAY_MS) is is_due
