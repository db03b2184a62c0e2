"""Which of the outputs of earlier runs have lost their inputs."""

import pytest

from keystead.client.input_files import Exclusions
from keystead.client.output_layout import Layout, Leftovers


@pytest.mark.parametrize(("is_encrypted", "suffix"), [(True, ".enc"), (False, "")])
def test_a_directory_with_the_name_of_a_removed_input_does_not_hide_its_output(tmp_path, is_encrypted, suffix):
    (tmp_path / "in/notes").mkdir(parents=True)
    (tmp_path / "out/in").mkdir(parents=True)
    output = tmp_path / f"out/in/notes{suffix}"
    output.touch()
    leftovers = Leftovers(Layout(str(tmp_path / "out"), is_encrypted), Exclusions([]), [])
    leftovers.search([str(tmp_path / "in")])
    assert list(leftovers.orphans) == [str(output)]
