"""Annotations of the settings, from which commands derive what they know about each option."""

from collections.abc import Iterator
from typing import NamedTuple, get_type_hints

import msgspec


class Option(NamedTuple):
    """The option that chooses a setting, and the service that it sets up."""

    name: str
    service: str
    field: str = ""
    """The field of the service's configuration, if the value is written there."""


def collect_annotations[Note](settings_type: type[msgspec.Struct], kind: type[Note]) -> dict[str, Note]:
    """Return the annotations of one kind, by the name of their setting."""
    found = {}
    for name, hint in get_type_hints(settings_type, include_extras=True).items():
        for note in getattr(hint, "__metadata__", ()):
            if isinstance(note, kind):
                found[name] = note
    return found


def iter_options(settings: msgspec.Struct) -> Iterator[tuple[Option, object]]:
    """Yield each option with the value of its setting, including those of nested settings."""
    options = collect_annotations(type(settings), Option)
    for name, value in msgspec.structs.asdict(settings).items():
        if name in options:
            yield options[name], value
        if isinstance(value, msgspec.Struct):
            yield from iter_options(value)
