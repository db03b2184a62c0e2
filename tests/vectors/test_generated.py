"""The vectors in the specification are the output of their generators."""

from pathlib import Path

import pytest

from tools.generate_vectors import VECTORS, generate_files

FILES = dict(generate_files())


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_a_generator_reproduces_its_file(path: Path) -> None:
    assert path.read_text() == FILES[path]


def test_every_file_of_vectors_has_a_generator() -> None:
    assert set(VECTORS.glob("*.json")) == set(FILES)
