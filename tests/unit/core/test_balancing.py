"""How processes that accept connections on one socket share them out."""

import pytest

from keystead.core.balancing import ProcessLoad, compute_accept_delay, count_surplus_connections


def load(connections: int, demand: float = 0.5, *, can_serve: bool = True) -> ProcessLoad:
    """Return how busy a process is."""
    return ProcessLoad(connections, demand, can_serve)


@pytest.mark.parametrize("connections", [1, 32, 100])
@pytest.mark.parametrize("demand", [0.1, 1.0])
def test_lasting_connections_are_shared_out_evenly(connections: int, demand: float) -> None:
    """Whoever hesitates least gets the next one, also while all have as much work as they can do."""
    held = [0, 0, 0, 0]
    for _ in range(connections):
        loads = [load(count, demand) for count in held]
        pauses = [compute_accept_delay(own, [one for one in loads if one is not own]) or 0.0 for own in loads]
        held[pauses.index(min(pauses))] += 1
    assert max(held) - min(held) <= 1


def test_nobody_hesitates_alone_or_for_long() -> None:
    """A process that is stopped, but still counted, delays a client by a few milliseconds at most."""
    assert compute_accept_delay(load(50), []) == 0
    assert compute_accept_delay(load(50), [load(0)]) == 0.005


def test_who_cannot_serve_leaves_clients_to_the_others() -> None:
    """It accepts none and ends those that it has. If none of them can serve, all of them tell that."""
    broken, healthy = load(3, can_serve=False), load(9)
    assert compute_accept_delay(broken, [healthy, broken]) is None
    assert count_surplus_connections(broken, [healthy, broken]) == 3
    assert compute_accept_delay(healthy, [broken]) == 0
    assert compute_accept_delay(broken, [broken]) == 0
    assert count_surplus_connections(broken, [broken]) == 0


def test_who_is_full_hands_over_to_who_is_not() -> None:
    """Busy connections count, not idle ones: a few clients can keep a process as busy as many."""
    full, spare = load(2, 1.0), load(9, 0.2)
    assert count_surplus_connections(full, [spare]) == 1
    assert count_surplus_connections(spare, [full]) == 0
    hesitating, taking = compute_accept_delay(full, [spare]), compute_accept_delay(spare, [full])
    assert hesitating is not None
    assert taking is not None
    assert hesitating > taking


def test_a_process_that_has_started_gets_its_part_at_once() -> None:
    """All others hand over at the same time, and together no more than that."""
    others, new = [load(40, 1.0)] * 7, load(0, 0.0)
    assert 7 * count_surplus_connections(others[0], [*others[1:], new]) == 35


def test_nobody_hands_over_when_all_are_full_or_the_only_client_is_busy() -> None:
    """That would only cost the clients time."""
    assert count_surplus_connections(load(8, 1.0), [load(8, 0.95), load(7, 1.0)]) == 0
    assert count_surplus_connections(load(1, 1.0), [load(0, 0.0)]) == 0
