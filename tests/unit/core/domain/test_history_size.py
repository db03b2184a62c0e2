"""A check fails long before a limit, and only then may automatic rotation pause."""

from itertools import product

import pytest

from keystead.core.domain import domain_token
from keystead.core.domain.history_size import MAX_DROPPED_KEYS, MAX_HISTORY_BYTES, HistorySize, measure_history
from tests.simulators.bounded_domain import SWITCH, BoundedDomain, invent_rotations

MIB = 1024 * 1024


def test_the_switch_makes_the_earlier_history_permanent():
    domain = BoundedDomain(1, switches=False).rotate()
    documents = [(version, 10) for version in range(1, 8)]
    assert measure_history(domain.state, documents[:4]) == HistorySize(40, 40, 1)
    domain.change(SWITCH)
    domain.retire()
    assert measure_history(domain.state, documents) == HistorySize(70, 20, 1)


@pytest.mark.parametrize(
    ("total", "growing", "needs_pruning", "pauses"),
    [
        (31, 31, False, False),
        (32, 32, True, False),
        (111, 111, True, False),
        (112, 32, True, True),
        (500, 2, False, False),
    ],
)
def test_rotation_pauses_only_near_the_limit_and_if_pruning_helps(total, growing, needs_pruning, pauses):
    size = HistorySize(total * MIB, growing * MIB, 3_650)
    assert (size.needs_pruning, size.pauses_automatic_rotation) == (needs_pruning, pauses)


def test_no_history_comes_near_the_limit_unnoticed():
    for permanent, growing in product(range(0, MAX_HISTORY_BYTES, MIB), repeat=2):
        size = HistorySize(permanent + growing, growing, 0)
        assert size.total_bytes < 112 * MIB or size.needs_pruning or size.has_large_permanent_part


def test_a_token_with_the_most_dropped_keys_still_decodes():
    domain = BoundedDomain(6)
    body = invent_rotations(domain_token.decode_body(domain.tokens[-1]), MAX_DROPPED_KEYS, domain.randomness)
    state = domain_token.decode_body(domain.sign_token(body)).state
    assert measure_history(state, []).pauses_automatic_rotation
