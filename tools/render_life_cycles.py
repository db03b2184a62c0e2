"""Renders the life cycles as diagrams from the tables in the code, for ``tools/render_reference.py``."""

import ast
import inspect
from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from types import ModuleType
from typing import Any, Final, TypeAlias

from keystead.core.domain import holders
from keystead.core.domain import installation as coordination
from keystead.core.domain import state as domain_state
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain.state import SealingKeyStatus
from keystead.core.domain_key_rotation import rotation as stages
from keystead.core.domain_key_rotation.rotation import RotationStage
from keystead.core.key_stores import store
from keystead.core.keys import shredding

_INTRODUCTION: Final = """\
# Life cycles

This page shows the states and transitions of the main objects. Any other transition is rejected. The diagrams are
generated from the tables that the code uses. For the steps of each change to a domain, and the reasons for their
order, see [the domain](../explanation/domain.md#changes).
"""
_INSTALLATION_SECTION: Final = """\
## Installation of a domain token

When a quorum cancels a domain token, the token becomes `ABANDONED` once the modules have confirmed that they will never
install it. The coordinator then treats the abandoned token as if it had never been accepted.
"""
_ROTATION_SECTION: Final = """\
## Rotation of domain keys

See [rotation](../explanation/rotation.md) for the reasons.
"""
_SHREDDING_SECTION: Final = """\
## Shredding of a key

The shredding status of a key is not stored, but computed from the key's metadata record and the state of the domain.
"""
_SEALING_KEY_SECTION: Final = """\
## Sealing key of a member

A sealing key is the key pair with which a member decrypts domain keys. The domain state permanently records every
such key pair that could ever decrypt a domain key. If a member leaves the domain right after replacing its key pair,
nothing proves that it destroyed the old one. The old key pair is then `OUTSTANDING` (not known to be destroyed) again.
"""

_KEY_STORE_SECTION: Final = """\
## Connection of a custom key store

The states are those of the AWS KMS API. A key in a key store that is not `CONNECTED` is unavailable.
"""

State: TypeAlias = Enum | str
Transitions: TypeAlias = Mapping[tuple[Any, Any], Any]
"""The next state by current state and event. Each life cycle has its own types."""


def render_page() -> str:
    """Return the page, with a diagram and a table of states for each life cycle."""
    abandoned = [(TokenInstallationStage.ABANDONING, "releases complete", "ABANDONED")]
    parts = [
        _INSTALLATION_SECTION,
        _render_diagram(
            TokenInstallationStage.ACCEPTED,
            coordination.TOKEN_INSTALLATION_TRANSITIONS,
            {TokenInstallationStage.INSTALLED, "ABANDONED"},
            abandoned,
        ),
        _render_table(TokenInstallationStage, coordination),
        _ROTATION_SECTION,
        _render_diagram(RotationStage.PLANNED, stages.TRANSITIONS, stages.FINAL_STAGES),
        _render_table(RotationStage, stages),
        _SHREDDING_SECTION,
        _render_diagram("NONE", shredding.TRANSITIONS, {"SHRED_COMPLETE"}),
        _SEALING_KEY_SECTION,
        _render_diagram(SealingKeyStatus.HOLDS, holders.KEY_STATUS_TRANSITIONS, {SealingKeyStatus.DESTROYED}),
        _render_table(SealingKeyStatus, domain_state),
        _KEY_STORE_SECTION,
        _render_diagram("DISCONNECTED", store.TRANSITIONS, ()),
    ]
    return "\n".join([_INTRODUCTION, *parts]).rstrip() + "\n"


def _render_diagram(
    first: State,
    transitions: Transitions,
    ended: Collection[State],
    more: Iterable[tuple[State, str, State]] = (),
) -> str:
    table = [(before, _describe_event(event), after) for (before, event), after in transitions.items()]
    arrows = [
        f"    {_get_state_name(before)} --> {_get_state_name(after)}: {words}"
        for before, words, after in [*table, *more]
    ]
    ends = [f"    {name} --> [*]" for name in sorted(map(_get_state_name, ended))]
    return "\n".join(
        ["```mermaid", "stateDiagram-v2", f"    [*] --> {_get_state_name(first)}", *arrows, *ends, "```", ""]
    )


def _get_state_name(state: State) -> str:
    return state if isinstance(state, str) else state.name


def _describe_event(event: Enum) -> str:
    return event.value if isinstance(event.value, str) else event.name.lower().replace("_", " ")


def _render_table(states: type[Enum], module: ModuleType) -> str:
    meanings = _read_docstrings(states, module)
    lines = [f"| `{state.name}` | {meanings[state.name]} |" for state in states]
    return "\n".join(["| State | Meaning |", "|---|---|", *lines, ""])


def _read_docstrings(states: type[Enum], module: ModuleType) -> dict[str, str]:
    """Return the docstring of each state, on one line."""
    classes = (node for node in ast.parse(inspect.getsource(module)).body if isinstance(node, ast.ClassDef))
    found = next(node for node in classes if node.name == states.__name__)
    docstrings = {}
    for name, words in zip(found.body, found.body[1:], strict=False):
        if isinstance(name, ast.Assign) and isinstance(words, ast.Expr) and isinstance(name.targets[0], ast.Name):
            docstrings[name.targets[0].id] = " ".join(str(ast.literal_eval(words.value)).split())
    return docstrings
