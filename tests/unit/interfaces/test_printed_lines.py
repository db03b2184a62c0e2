"""Commands print lines, in which a line break would be shown as an escaped character."""

import ast
from collections.abc import Iterator
from pathlib import Path

SOURCE = Path(__file__).parents[3] / "src" / "keystead"
PRINT_FUNCTION_NAMES = {
    "print_lines",
    "print_message",
    "try_print_lines",
    "try_print_message",
    "confirm",
    "require_yes",
}


def find_string_literals(node: ast.AST) -> Iterator[str]:
    """Yield the literal texts of an argument, but not those that it passes to other functions."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif not isinstance(node, ast.Call):
        for part in ast.iter_child_nodes(node):
            yield from find_string_literals(part)


def find_prints_with_line_breaks(source: str) -> list[int]:
    """Return the numbers of lines that print a text with a line break."""
    return [
        call.lineno
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call)
        and getattr(call.func, "id", getattr(call.func, "attr", "")) in PRINT_FUNCTION_NAMES
        and any("\n" in text for argument in call.args for text in find_string_literals(argument))
    ]


def test_no_printed_line_has_a_line_break() -> None:
    assert find_prints_with_line_breaks(
        'print_lines(f"{a}\\n" if b else c)\nterminal.print_lines(*a.split("\\n"))'
    ) == [1]
    files = [
        path
        for part in ("admin", "backup", "bootstrap", "cli", "client", "host", "output")
        for path in (SOURCE / part).rglob("*.py")
    ]
    found = {str(path): find_prints_with_line_breaks(path.read_text()) for path in files}
    assert {path: lines for path, lines in found.items() if lines} == {}
