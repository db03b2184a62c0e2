"""The roster of modules accepts only valid module names."""

from pathlib import Path

import pytest

from keystead.errors import OperatorError
from keystead.host.service_names import MODULE_LIST_FILE, choose_new_module_name, read_module_list, write_module_list


def test_without_a_roster_the_modules_are_those_of_the_first_start(tmp_path: Path) -> None:
    """The file is needed only after a module was added or removed."""
    assert read_module_list(tmp_path) == ("module-1", "module-2")
    write_module_list(tmp_path, ["module-2", "module-3"])
    assert read_module_list(tmp_path) == ("module-2", "module-3")


@pytest.mark.parametrize(
    "names", [["../other"], ["coordinator"], ["module-0"], ["module-1", "module-1"], ["module-1\n"]]
)
def test_a_roster_may_list_only_modules(tmp_path: Path, names: list[str]) -> None:
    """No other directory is mistaken for a module's."""
    write_module_list(tmp_path, names)
    with pytest.raises(OperatorError, match="an invalid or duplicate module name"):
        read_module_list(tmp_path)


def test_the_name_of_a_leftover_module_directory_is_not_reused(tmp_path: Path) -> None:
    """A new module never gets the files of a former one."""
    (tmp_path / "module-7").mkdir()
    (tmp_path / "module-12.old").mkdir()
    assert choose_new_module_name(tmp_path) == "module-8"
    write_module_list(tmp_path, ["module-9"])
    assert choose_new_module_name(tmp_path) == "module-10"
    assert MODULE_LIST_FILE in {path.name for path in tmp_path.iterdir()}
