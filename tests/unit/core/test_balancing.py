"""How processes that accept connections on one socket share them out."""

import pytest

from keystead.core.balancing import ProcessLoad, compute_accept_delay, count_surplus_connections


def make_load(connections: int, demand: float = 0.5, *, can_serve: bool = True) -> ProcessLoad:
    """Return how busy a process is."""
    return ProcessLoad(connections, demand, can_serve)


@pytest.mark.parametrize("connections", [1, 32, 100])
@pytest.mark.parametrize("demand", [0.1, 1.0])
def test_long_lived_connections_are_distributed_evenly(connections: int, demand: float) -> None:
    """Whoever hesitates least gets the next one, also while all have as much work as they can do."""
    held = [0, 0, 0, 0]
    for _ in range(connections):
        loads = [make_load(count, demand) for count in held]
        pauses = [compute_accept_delay(own, [one for one in loads if one is not own]) or 0.0 for own in loads]
        held[pauses.index(min(pauses))] += 1
    assert max(held) - min(held) <= 1


def test_the_accept_delay_is_bounded_and_zero_for_a_single_process() -> None:
    """A process that is stopped, but still counted, delays a client by a few milliseconds at most."""
    assert compute_accept_delay(make_load(50), []) == 0
    assert compute_accept_delay(make_load(50), [make_load(0)]) == 0.005


def test_an_unhealthy_process_leaves_clients_to_the_others() -> None:
    """It accepts none and ends those that it has. If none of them can serve, all of them tell that."""
    broken, healthy = make_load(3, can_serve=False), make_load(9)
    assert compute_accept_delay(broken, [healthy, broken]) is None
    assert count_surplus_connections(broken, [healthy, broken]) == 3
    assert compute_accept_delay(healthy, [broken]) == 0
    assert compute_accept_delay(broken, [broken]) == 0
    assert count_surplus_connections(broken, [broken]) == 0


def test_a_saturated_process_sheds_connections_to_one_with_capacity() -> None:
    """Busy connections count, not idle ones: a few clients can keep a process as busy as many."""
    full, spare = make_load(2, 1.0), make_load(9, 0.2)
    assert count_surplus_connections(full, [spare]) == 1
    assert count_surplus_connections(spare, [full]) == 0
    hesitating, taking = compute_accept_delay(full, [spare]), compute_accept_delay(spare, [full])
    assert hesitating is not None
    assert taking is not None
    assert hesitating > taking


def test_a_new_process_gets_its_share_of_connections_immediately() -> None:
    """All others hand over at the same time, and together no more than that."""
    others, new = [make_load(40, 1.0)] * 7, make_load(0, 0.0)
    assert 7 * count_surplus_connections(others[0], [*others[1:], new]) == 35


def test_no_connection_is_shed_when_all_are_saturated_or_the_only_client_is_busy() -> None:
    """That would only cost the clients time."""
    assert count_surplus_connections(make_load(8, 1.0), [make_load(8, 0.95), make_load(7, 1.0)]) == 0
    assert count_surplus_connections(make_load(1, 1.0), [make_load(0, 0.0)]) == 0
