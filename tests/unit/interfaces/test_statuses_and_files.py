"""No command drops the exit status of a partial result, or writes an output file by itself."""

import ast
import inspect
import textwrap
from annotationlib import Format, get_annotations
from collections.abc import Iterator
from pathlib import Path

import pytest

import keystead
from keystead.cli.app import run_cli
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Result
from keystead.transport.modules import module_client
from tests.unit.interfaces.commands import COMMANDS_BY_PATH
from tests.unit.interfaces.failures import FAILURES, MISSING_DATA_OPTIONS

SOURCE = Path(keystead.__file__).parent
COMMAND_PACKAGES = ("admin", "cli", "client", "output")
STATUS_TYPES = (int, ExitStatus, Result)
OWN_WRITERS = {
    "admin/backup/common/replay_options.py": "a temporary file",
    "admin/backup/common/writer.py": "the scratch directory",
    "admin/backup/restore/contents.py": "the scratch directory",
    "admin/cluster/mirror.py": "a temporary directory",
    "admin/cluster/pod_command.py": "a temporary directory in the pod",
    "admin/pod_agent.py": "standard output",
    "admin/provision/changes/operator_keys.py": "overwrites a key that is being erased",
    "admin/provision/key_replacement/command.py": "a tar stream into an output file",
    "admin/provision/setup/compose_host.py": "appends to .env",
    "admin/provision/setup/init.py": "a temporary directory",
    "client/import_profile.py": "a temporary directory",
    "client/streams.py": "pipes and devices",
}
"""The files that open something for writing without ``host.output_file``, and why that is no output file."""


def parse_command_files() -> Iterator[tuple[str, ast.Module]]:
    for package in COMMAND_PACKAGES:
        for file in (SOURCE / package).rglob("*.py"):
            yield str(file.relative_to(SOURCE)), ast.parse(file.read_text())


def get_name(call: ast.Call) -> str:
    return getattr(call.func, "id", getattr(call.func, "attr", ""))


def list_statement_calls(tree: ast.AST, kinds=ast.Expr) -> list[ast.Call]:
    """Return the calls that are a statement's whole value."""
    return [node.value for node in ast.walk(tree) if isinstance(node, kinds) and isinstance(node.value, ast.Call)]


def find_dropped_statuses(callback) -> list[str]:
    """Return the calls whose status does not end the command. Only a Result can be returned."""
    tree = ast.parse(textwrap.dedent(inspect.getsource(callback)))
    names = dict(callback.__globals__)
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            module = __import__(node.module, fromlist=[alias.name for alias in node.names])
            names |= {alias.asname or alias.name: getattr(module, alias.name) for alias in node.names}
    (function,) = tree.body
    inner = [node for node in ast.walk(function) if isinstance(node, ast.FunctionDef) and node is not function]
    returned_by_inner = [call for node in inner for call in list_statement_calls(node, ast.Return)]
    dropped = []
    returns_result = function.returns is not None and ast.unparse(function.returns).startswith("Result")
    for call in list_statement_calls(function, ast.Expr if returns_result else (ast.Expr, ast.Return)):
        first, *attributes = ast.unparse(call.func).split(".")
        called = names.get(first)
        for attribute in attributes:
            called = getattr(called, attribute, None)
        annotations = get_annotations(called, format=Format.FORWARDREF) if inspect.isroutine(called) else {}
        if call not in returned_by_inner and annotations.get("return") in STATUS_TYPES:
            dropped.append(get_name(call))
    return dropped


def is_write(call: ast.Call) -> bool:
    if get_name(call) in {"write_text", "write_bytes"}:
        return True
    arguments = [*call.args, *(keyword.value for keyword in call.keywords if keyword.arg == "mode")]
    modes = {argument.value for argument in arguments if isinstance(argument, ast.Constant)}
    return get_name(call) in {"open", "fdopen"} and not modes.isdisjoint({"w", "wb", "a", "ab", "x", "xb", "r+b"})


def test_a_dropped_status_is_found():
    def forgetful():
        from keystead.output.printing import print_result  # noqa: PLC0415 - as commands do

        print_result(None)

    assert find_dropped_statuses(forgetful) == ["print_result"]


@pytest.mark.parametrize("command", FAILURES)
def test_every_command_exits_with_the_status_of_its_work(command):
    assert find_dropped_statuses(inspect.unwrap(COMMANDS_BY_PATH[tuple(command.split())].callback)) == []


def test_no_command_has_its_own_writer_of_output_files():
    writing = {
        name
        for name, tree in parse_command_files()
        if any(isinstance(node, ast.Call) and is_write(node) for node in ast.walk(tree))
    }
    assert writing == set(OWN_WRITERS)


@pytest.mark.parametrize("command", FAILURES)
def test_a_failed_command_leaves_no_file_and_changes_none(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(module_client, "CALL_TIMEOUT_SECONDS", 0.01)
    Path("taken").write_text("mine")
    words = command.split()
    if words[:2] == ["domain", "request"]:
        words[2:2] = MISSING_DATA_OPTIONS
    assert run_cli([*words, *FAILURES[command][0]]) != ExitStatus.DONE
    # The marker of a failed restore keeps a start from creating an empty installation in its place.
    markers = {"nowhere.restore-unfinished": ""} if command == "restore" else {}
    files = {path.name: path.read_text() for path in tmp_path.rglob("*") if path.is_file()}
    assert files == {"taken": "mine", **markers}
