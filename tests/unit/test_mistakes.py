"""The deliberate mistakes fit the source as it is, so that ``make soak`` can make them."""

import pytest

from tests.mistakes import MISTAKES, SOURCE


@pytest.mark.parametrize("name", MISTAKES)
def test_each_deliberate_mistake_still_applies_to_the_source(name: str) -> None:
    mistake = MISTAKES[name]
    compile(mistake.apply_to_source(), mistake.file, "exec")
    assert (SOURCE.parent / "tests" / mistake.tests).is_file()
