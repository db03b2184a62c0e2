"""The specification has the same state tables as the code."""

from collections.abc import Mapping
from enum import Enum
from pathlib import Path

import pytest

from keystead.core.protocols.module_session import connection, operator_connection

SPECIFICATION = Path(__file__).parents[6] / "spec" / "module-session.md"


def format_life_cycle_table[State: Enum, Event: Enum](
    title: str, transitions: Mapping[tuple[State, Event], State], events: type[Event]
) -> str:
    """Return the table of a life cycle, without the final state."""
    names = [event.value.removesuffix(" of the attach") for event in events]
    rows = [f"| {title} | {' | '.join(names)} |", "|---" * (len(names) + 1) + "|"]
    for state in dict.fromkeys(state for state, _ in transitions):
        if state.value != "closed":
            after = (transitions.get((state, event)) for event in events)
            rows.append(" ".join(["|", state.value, *(f"| {to.value}" if to else "|" for to in after), "|"]))
    return "\n".join(rows)


@pytest.mark.parametrize(
    "table",
    [
        format_life_cycle_table(
            "Operator's end", operator_connection.TRANSITIONS, operator_connection.ClientStateChange
        ),
        format_life_cycle_table("Module's end", connection.TRANSITIONS, connection.ConnectionStateChange),
    ],
    ids=["operator", "module"],
)
def test_the_specification_has_the_table(table: str) -> None:
    """Change both together."""
    assert table in SPECIFICATION.read_text()
