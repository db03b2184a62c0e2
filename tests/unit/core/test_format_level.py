"""The format level, as databases and modules know it."""

import pytest

from keystead.core.format_level import (
    MAX_SUPPORTED_FORMAT_LEVEL,
    MIN_SUPPORTED_FORMAT_LEVEL,
    MIN_WRITTEN_FORMAT_LEVEL,
    VERSION_BY_LEVEL,
    PermittedFormatLevel,
    get_first_schema_revision,
    get_level_of_schema_revision,
)
from keystead.errors import NeedsHigherLevel, NotReady


@pytest.mark.parametrize(
    ("revision", "level"),
    [
        ("0001", 1),
        ("0006", 1),
        ("0007", 2),
        ("0008", 2),
        ("0009", 3),
        ("0010", 4),
        ("0011", 4),
        ("0012", 5),
        ("0014", 5),
        ("0015", 6),
        ("0016", 7),
        ("0017", 8),
        ("0018", 9),
        ("0019", 10),
        ("0020", 11),
        ("0021", 12),
        ("0022", 13),
    ],
)
def test_the_oldest_usable_revision_has_the_level(revision: str, level: int) -> None:
    """The last revisions that versions 0.1.0 to 0.12.0 know are 0006, 0008, 0009, 0011, and 0014 to 0021."""
    assert get_level_of_schema_revision(revision) == level


def test_every_level_has_a_version_and_a_first_revision() -> None:
    """Commands name the version, and raising the level needs the revision."""
    assert list(VERSION_BY_LEVEL) == list(range(MIN_SUPPORTED_FORMAT_LEVEL, MAX_SUPPORTED_FORMAT_LEVEL + 1))
    assert [
        get_level_of_schema_revision(get_first_schema_revision(level))
        for level in VERSION_BY_LEVEL
        if level > MIN_SUPPORTED_FORMAT_LEVEL
    ] == list(VERSION_BY_LEVEL)[1:]


def test_a_module_writes_new_formats_only_after_the_level_is_raised() -> None:
    """And goes on, whatever it is told later."""
    floor, following = MIN_WRITTEN_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL + 1
    permitted = PermittedFormatLevel(floor)
    permitted.require_at_least(floor)
    with pytest.raises(NotReady):
        permitted.require_at_least(following)
    permitted.raise_to(floor - 1)
    permitted.require_at_least(floor)
    with pytest.raises(NeedsHigherLevel):
        permitted.require_at_least(following)
    permitted.raise_to(following)
    permitted.raise_to(floor)
    permitted.require_at_least(following)
