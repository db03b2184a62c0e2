"""The soak's tests take their commands from the manual. A rewritten page must fail here, not hours into a soak."""

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest

from tests.acceptance.service import REPOSITORY
from tests.hosts import pages

FILES = [
    str(path.relative_to(REPOSITORY))
    for directory in ("acceptance", "cluster", "containers", "hosts")
    for path in sorted((REPOSITORY / "tests" / directory).rglob("*.py"))
    if re.search(r"^from tests\.hosts import .*\bpages\b", path.read_text(), re.MULTILINE)
]


def is_page_reference(node: ast.AST, constants: set[str]) -> bool:
    """Return whether this calls or indexes a function of ``pages``, with arguments that no test computes."""
    if not isinstance(node, ast.Call | ast.Subscript) or not ast.unparse(node).startswith("pages."):
        return False
    return all(name.id in constants for name in ast.walk(node) if isinstance(name, ast.Name))


@pytest.mark.parametrize("file", FILES)
def test_the_manual_has_what_a_test_takes_from_it(file: str) -> None:
    namespace = vars(import_module(".".join(Path(file).with_suffix("").parts)))
    constants = {"pages", *filter(str.isupper, namespace)}
    for node in ast.walk(ast.parse((REPOSITORY / file).read_text())):
        is_unpacked = isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Tuple)
        if is_page_reference(node.value if is_unpacked else node, constants):
            statement = node if is_unpacked else ast.copy_location(ast.Expr(node), node)
            exec(compile(ast.Module([statement], []), file, "exec"), dict(namespace))  # noqa: S102 - our own tests


def test_the_guides_for_kubernetes_share_no_heading() -> None:
    """Tests read them as one page, where a later section would hide an earlier one with the same heading."""
    text = "\n".join(path.read_text() for path in pages.list_files(pages.KUBERNETES))
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    assert sorted(headings) == sorted(set(headings))
