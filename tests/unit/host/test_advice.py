"""Advised commands act on the installation that the user asked about."""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

import keystead
from keystead.cli.app import build_cli, run_cli
from keystead.cli.command_line import parse_command_line
from keystead.cli.selection import read_selection
from keystead.host.advice import Selection, complete_commands, format_command, select_cluster, select_installation
from keystead.host.commands.row import Kubernetes
from keystead.host.commands.table import COMMANDS

SOURCE = Path(keystead.__file__).parent
PROGRAM = build_cli()
EVERYTHING = Selection(data=Path("d"), main_data=Path("d"), root=Path("r"), client_options=("--profile", "p"))
COMMAND_LINE_PACKAGES = ("admin", "bootstrap", "cli", "client", "host", "output")
MENTIONS = (
    "# Written by keystead backup",
    "keystead shred verify FILE --",  # for a customer, who has no installation
    "-- keystead upgrade finish --yes",
    '"keystead domain request --sign-with /dev/stdin',  # also after kubectl exec
    "for keystead backup --encrypt-with",
    "use keystead backup drill or keystead restore with --from",
    "that was given to keystead backup setup",
    "what keystead host invite printed",
    "as for 'keystead recovery begin'",
    "you last ran 'keystead recovery offer'",
    "you created with 'keystead recovery make'",
    "that keystead access grant wrote",
    "'keystead access grant' writes a profile",
    "--public-key of 'keystead key suspend'",
    "that 'keystead console' printed",
    "run keystead restore again",
    "as keystead key create and the library",
    "to keystead up or keystead ",
    "ask an operator to run keystead status",  # for a client of the API
    "Ask the operator to check the disk space with keystead status",
    "once an operator has run keystead upgrade finish",
    "see keystead audit verify",  # for a log
    "supports only RSA, run keystead kmip",
)
"""Text that names a command without being a command line for this installation."""


def list_commands(command=PROGRAM, path=(), inherited=frozenset()) -> Iterator[tuple[str, frozenset[str]]]:
    options = inherited | {name for parameter in command.params for name in parameter.opts}
    if "--data" in options or not hasattr(command, "commands"):
        yield " ".join(path), options
    for name, child in getattr(command, "commands", {}).items():
        yield from list_commands(child, (*path, name), options if path == ("domain", "request") else frozenset())


OPTIONS = dict(list_commands())
COMMAND_PATTERN = re.compile(
    rf"(?<![\w/.-])keystead ((?>{'|'.join(sorted(OPTIONS, key=len, reverse=True))}))(?![\w-]| --help)"
)


def walk_messages(node: ast.AST) -> Iterator[ast.Constant]:
    """Yield the strings in source code, except docstrings and help texts."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    if isinstance(node, ast.keyword) and node.arg in {"help", "show_default"}:
        return
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node
    for child in ast.iter_child_nodes(node):
        yield from walk_messages(child)


def find_handwritten_commands(source: str, *, is_completed: bool) -> Iterator[str]:
    lines = source.splitlines()
    for node in walk_messages(ast.parse(source)):
        for match in COMMAND_PATTERN.finditer(node.value):
            # "keystead up" and "keystead init" are also the names of two kinds of installation.
            if match[1] in {"up", "init"} or format_command(*match[1].split()) == match[0]:
                continue
            if is_completed and node.value[: match.start()].endswith("`"):
                continue
            if not any(mention in line for mention in MENTIONS for line in lines[node.lineno - 1 : node.end_lineno]):
                yield f"{node.lineno}: {match[0]}"


def test_no_advice_is_written_by_hand():
    """Use ``format_command``. The core and the services put a command in backticks, for ``complete_commands``."""
    found = []
    with select_installation(EVERYTHING):
        assert list(find_handwritten_commands('say("next: keystead rotation begin")', is_completed=False))
        for path in SOURCE.rglob("*.py"):
            # The commands in DescribeDomain are for a client, which knows no data directory.
            if path.name != "domain_findings.py" and "keystead " in (source := path.read_text()):
                is_completed = path.relative_to(SOURCE).parts[0] not in COMMAND_LINE_PACKAGES
                found += [f"{path}:{one}" for one in find_handwritten_commands(source, is_completed=is_completed)]
    assert not found, "\n".join(found)


def test_every_command_gets_the_option_with_which_it_selects_an_installation():
    for command, options in OPTIONS.items():
        wanted = [name for name in ("--profile", "--data", "--root") if name in options][:1]
        if "--iam" in options:  # only then do they use --profile
            wanted = ["--data"]
        if command in {"access import", "join"}:  # they make a new profile or host
            wanted = []
        with select_installation(EVERYTHING):
            assert re.findall(r"--\w+", format_command(*command.split())) == wanted, command
        with select_installation(Selection(document_options=("--domain-directory", "copy"))):
            assert ("copy" in format_command(*command.split())) == ("--domain-directory" in options), command


@pytest.fixture
def two_regions(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("KEYSTEAD_DATA", "AWS_REGION", "AWS_DEFAULT_REGION"):
        monkeypatch.delenv(name, raising=False)
    Path("d/regions/eu-west-1").mkdir(parents=True)
    Path("d/credentials").touch()


def advise(typed: str, advised: str) -> str:
    with select_installation(read_selection(parse_command_line(PROGRAM, shlex.split(typed)))):
        return format_command(*advised.split()).removeprefix(f"keystead {advised}").strip()


@pytest.mark.usefixtures("two_regions")
@pytest.mark.parametrize(
    ("typed", "advised", "options"),
    [
        ("rotation status", "rotation begin", ""),
        ("rotation status --data d/regions/eu-west-1", "rotation begin", "--data d/regions/eu-west-1"),
        ("rotation status --data='my data'", "rotation begin", "--data 'my data'"),
        ("rotation status --data keystead-data", "rotation begin", "--data keystead-data"),
        ("domain request --data d abandon", "domain status", "--data d"),
        ("status --data d/regions/eu-west-1", "key list", "--region eu-west-1 --data {cwd}/d"),
        ("status --data d/regions/eu-west-1", "up", "--data {cwd}/d"),
        ("status --data /var/lib/keystead", "key list", ""),
        ("status --data r/var/lib/keystead", "host cores", "--root r"),
        ("host cores 2 --root r", "status", "--data r/var/lib/keystead"),
        ("key suspend k --profile p --region eu-west-1", "key reinstate k", "--profile p --region eu-west-1"),
        ("key shred k --data d --region eu-west-1", "shred receipt k", "--data d/regions/eu-west-1"),
        ("access list --data d --region eu-west-1", "principal list", "--data d"),
        ("operator show f --domain-directory c --domain 12", "domain show", "--domain-directory c --domain 12"),
        ("restore f --data /var/lib/keystead/incoming", "backup setup", "--data /var/lib/keystead"),
    ],
)
def test_advice_follows_the_command_line(typed, advised, options):
    assert advise(typed, advised) == options.format(cwd=Path.cwd())


@pytest.mark.usefixtures("two_regions")
def test_advice_names_a_directory_from_the_environment(monkeypatch):
    monkeypatch.setenv("KEYSTEAD_DATA", "d")
    assert advise("rotation status", "rotation begin") == "--data d"


@pytest.mark.usefixtures("two_regions")
def test_advice_does_not_lead_to_a_directory_that_happens_to_be_there():
    Path("d").rename("keystead-data")
    assert advise("upgrade host", "upgrade finish") == "--data /var/lib/keystead"
    assert advise("key shred k --profile p --region eu-west-1", "shred receipt k") == ""


@pytest.mark.usefixtures("two_regions")
def test_the_program_selects_the_installation_for_one_command(capsys):
    run_cli(["backup", "--data", "d"])
    assert "keystead backup setup --data d" in capsys.readouterr().err
    assert format_command("status") == "keystead status"


@pytest.mark.parametrize(
    ("message", "completed"),
    [
        ("run `keystead domain request abandon`.", "run keystead domain request --data d abandon."),
        (
            "`keystead principal remove ada` or `keystead status`",
            "keystead principal remove --data d ada or keystead status --data d",
        ),
        ("keystead status there says why", "keystead status there says why"),
        ("there is no user `keystead nothing`", "there is no user `keystead nothing`"),
    ],
)
def test_only_the_commands_that_a_service_has_marked_are_completed(message, completed):
    with select_installation(EVERYTHING):
        assert complete_commands(complete_commands(message)) == completed


def test_every_command_for_a_cluster_is_advised_with_its_namespace() -> None:
    with select_cluster(("--namespace", "kms")):
        for command in COMMANDS.values():
            has_namespace = format_command(*command.name.split()).startswith(f"keystead --namespace kms {command.name}")
            assert has_namespace == (command.kubernetes is not Kubernetes.NO_CLUSTER)


def test_advice_for_a_cluster_names_the_key_that_a_host_has_in_its_data_directory() -> None:
    with select_cluster(("--namespace", "kms")):
        for command, options in OPTIONS.items():
            assert format_command(*command.split()).endswith("--key FILE") == ({"--via", "--data"} <= options), command
