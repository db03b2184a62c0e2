"""Condition keys and their values. Key names are case-insensitive; ``fold_case`` normalizes them."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Protocol, TypeAlias

ConditionValue: TypeAlias = str | tuple[str, ...]
"""The value of a condition key: a string, or a tuple of strings if the key is multivalued."""


class ConditionValues(Protocol):
    """The condition keys of a request. They are read one at a time, to record which ones a decision depends on."""

    def get(self, key: str, default: tuple[()], /) -> ConditionValue:
        """Return the value of a case-folded condition key, or ``default`` if the request has none."""


def fold_case(text: str) -> str:
    """Normalize a string for case-insensitive comparison, by Unicode simple case folding.

    Each character is folded separately, so a name folds the same way whole and in parts. ``str.lower`` does not
    guarantee that: the lower case of a capital sigma depends on the characters around it.
    """
    folded = text.casefold()
    return folded if len(folded) == len(text) else "".join(map(_fold_character, text))


def _fold_character(character: str) -> str:
    folded = character.casefold()
    return folded if len(folded) == 1 else character.lower()


def group_by_condition_key(prefix: str, pairs: Iterable[tuple[str, str]]) -> dict[str, ConditionValue]:
    """Turn name-value pairs, such as tags, into condition keys that start with ``prefix``.

    Names that differ only in case become one multivalued condition key.
    """
    values: defaultdict[str, list[str]] = defaultdict(list)
    for name, value in pairs:
        values[prefix + fold_case(name)].append(value)
    return {key: found[0] if len(found) == 1 else tuple(found) for key, found in values.items()}
