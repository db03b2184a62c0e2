"""Finds the security checks in the source."""

import ast
from collections import Counter
from collections.abc import Iterator
from enum import Enum, auto
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from tests.mutations import rules

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src" / "keystead"


class Kind(Enum):
    """The form of a check, which decides how it is disabled."""

    STATEMENT = auto()
    """A call whose result is discarded. The mutant skips it."""
    VALUE = auto()
    """A call that returns what it has verified. The mutant makes the call, and every check inside it passes."""
    MUST_BE_TRUE = auto()
    MUST_BE_FALSE = auto()


class Check(NamedTuple):
    """Identifies a check without its line number, so that unrelated edits do not change it."""

    file: str
    name: str

    def __str__(self) -> str:
        return f"{self.file}: {self.name}"


class Site(NamedTuple):
    kind: Kind
    node: ast.expr
    rejects_silently: bool = False


class _Function(NamedTuple):
    file: str
    qualified_name: str
    name: str
    nodes: list[ast.AST]


def parse_package() -> dict[str, ast.Module]:
    return {str(path.relative_to(PACKAGE)): ast.parse(path.read_text()) for path in sorted(PACKAGE.rglob("*.py"))}


def find_checks(trees: dict[str, ast.Module]) -> dict[Check, Site]:
    functions = [function for file, tree in trees.items() for function in _list_functions(file, tree)]
    checking_names = _find_checking_names(functions)
    checks = {}
    occurrences = Counter()
    for function in functions:
        sites = {site.node: site for site in _find_sites(function, checking_names)}
        for site in sorted(sites.values(), key=lambda site: (site.node.lineno, site.node.col_offset)):
            name = f"{function.qualified_name}: {_describe(site)}"
            occurrences[function.file, name] += 1
            count = occurrences[function.file, name]
            checks[Check(function.file, name if count == 1 else f"{name} #{count}")] = site
    return checks


def _list_functions(file: str, scope: ast.Module | ast.ClassDef, prefix: str = "") -> Iterator[_Function]:
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _list_functions(file, node, f"{prefix}{node.name}.")
        else:
            name = node.name if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) else "<module>"
            nodes = [inner for inner in ast.walk(node) if isinstance(inner, ast.stmt | ast.Call | ast.Await)]
            yield _Function(file, prefix + name, name, nodes)


def _find_checking_names(functions: list[_Function]) -> set[str]:
    """Return the names of the functions whose calls are checks."""
    names = rules.SECURITY_FUNCTIONS | {function.name for function in functions if _is_security_function(function)}
    candidates = [function for function in functions if rules.REQUIRING_FUNCTION.fullmatch(function.name)]
    while found := {each.name for each in candidates if each.name not in names and any(_find_sites(each, names))}:
        names |= found
    return names


def _is_security_function(function: _Function) -> bool:
    if function.name in rules.OTHER_FUNCTIONS:
        return False
    if rules.VERIFYING_FUNCTION.fullmatch(function.name) or function.name in rules.SECURITY_FUNCTIONS:
        return True
    return function.file.startswith(rules.SECURITY_FILES) and bool(rules.REQUIRING_FUNCTION.fullmatch(function.name))


def _find_sites(function: _Function, checking_names: set[str]) -> Iterator[Site]:
    discarded = {_strip_await(node.value) for node in function.nodes if isinstance(node, ast.Expr)}
    awaits = {node.value: node for node in function.nodes if isinstance(node, ast.Await)}
    for node in function.nodes:
        if not isinstance(node, ast.Call):
            continue
        name = _get_called_name(node)
        if name in rules.OTHER_FUNCTIONS:
            continue
        receiver = _get_name(getattr(node.func, "value", node))
        passing = rules.PREDICATES.get(name, rules.PREDICATES.get(f"{receiver}.{name}"))
        if passing is not None:
            yield from _split_condition(awaits.get(node, node), passing=passing)
        elif name in checking_names or rules.VERIFYING_FUNCTION.fullmatch(name):
            yield Site(Kind.STATEMENT if node in discarded else Kind.VALUE, node, name in rules.REPORTING_FUNCTIONS)
        elif node in discarded and rules.OPENING_FUNCTION.fullmatch(name):
            yield Site(Kind.STATEMENT, node)
    yield from (site for site in _find_conditions(function) if not _is_type_narrowing(site, function))


def _find_conditions(function: _Function) -> Iterator[Site]:
    """Find ``if wrong: raise``, and ``if right: return`` followed by ``raise``."""
    for node in function.nodes:
        if isinstance(node, ast.If) and _is_rejection(node.body[-1], function):
            yield from _split_condition(node.test, passing=False)
        elif isinstance(node, ast.If) and isinstance(node.body[-1], ast.Raise | ast.Return):
            yield from filter(_is_digest_comparison, _split_condition(node.test, passing=False))
        for first, second in pairwise(getattr(node, "body", ())):
            returns_early = isinstance(first, ast.If) and isinstance(first.body[-1], ast.Return)
            if returns_early and _is_rejection(second, function):
                yield from _split_condition(first.test, passing=True)


def _is_rejection(statement: ast.stmt, function: _Function) -> bool:
    match statement:
        case ast.Raise(exc=ast.Attribute() | ast.Name()):
            return _is_security_function(function)
        case ast.Raise(exc=ast.Call() as error):
            names = {_get_name(node) for node in (error.func, *error.args[:1])}
            if names & rules.OTHER_ERRORS:
                return False
            return _is_security_function(function) or any(map(rules.is_security_error, names))
        case ast.Return(ast.Call(ast.Name("RequestFailure"), [code, *_])):
            return _is_security_function(function) or rules.is_security_error(_get_name(code))
    return False


def _is_digest_comparison(site: Site) -> bool:
    match site.node:
        case ast.Compare(left, [ast.NotEq()], [right]):
            return any(rules.DIGEST_NAME.fullmatch(_get_name(getattr(side, "func", side))) for side in (left, right))
    return False


def _split_condition(node: ast.expr, *, passing: bool) -> Iterator[Site]:
    """Yield each part of a condition that rejects on its own, because each needs its own test."""
    match node:
        case ast.UnaryOp(op=ast.Not()):
            yield from _split_condition(node.operand, passing=not passing)
        case ast.BoolOp() if isinstance(node.op, ast.And if passing else ast.Or):
            for value in node.values:
                yield from _split_condition(value, passing=passing)
        case _:
            yield Site(Kind.MUST_BE_TRUE if passing else Kind.MUST_BE_FALSE, node)


def _is_type_narrowing(site: Site, function: _Function) -> bool:
    """Return whether the condition establishes the type of a value that is used later.

    Without such a condition the code does not accept anything but crashes, which mypy reports.
    """
    match site:
        case (
            Site(Kind.MUST_BE_FALSE, ast.Compare(value, [ast.Is()], [ast.Constant(None)]))
            | Site(Kind.MUST_BE_TRUE, ast.Compare(value, [ast.IsNot()], [ast.Constant(None)]))
            | Site(Kind.MUST_BE_TRUE, ast.Call(ast.Name("isinstance"), [value, _]))
            | Site(Kind.MUST_BE_FALSE, ast.Call(ast.Name("isinstance"), [value, ast.Name("Refusal")]))
        ):
            text = ast.unparse(value.target if isinstance(value, ast.NamedExpr) else value)
            end = (value.end_lineno, value.end_col_offset)
            uses = (node for node in ast.walk(function.nodes[0]) if isinstance(node, ast.Name | ast.Attribute))
            return any((use.lineno, use.col_offset) > end and ast.unparse(use) == text for use in uses)
    return False


def _describe(site: Site) -> str:
    if site.kind in {Kind.STATEMENT, Kind.VALUE}:
        return f"{_get_called_name(site.node)}()"
    return ast.unparse(site.node)


def _strip_await(node: ast.expr) -> ast.expr:
    return node.value if isinstance(node, ast.Await) else node


def _get_called_name(call: ast.Call) -> str:
    name = _get_name(call.func)
    return _get_name(call.args[0]) if name == "to_thread" else name


def _get_name(node: ast.expr) -> str:
    match node:
        case ast.Name(name) | ast.Attribute(attr=name) | ast.Constant(str(name)):
            return name
    return ""
