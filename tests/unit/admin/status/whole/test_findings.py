"""Every finding has a stable code, and a next step that works in each layout in which it can occur."""

import re
import shlex
from pathlib import Path

import pytest
from msgspec.structs import replace

import keystead
from keystead.admin.status import judging
from keystead.host.commands.row import Kubernetes
from keystead.host.commands.table import find_command_or_group
from keystead.host.layout import LayoutName
from tests.unit.admin.status.examples import (
    COMPOSE,
    DATA,
    KUBERNETES,
    SOUND,
    SYSTEMD,
    UP,
    print_status,
    render_findings,
)
from tests.unit.interfaces.commands import find_usage_error

SOURCE = Path(keystead.__file__).parent
DEPLOY = Path(__file__).parents[5] / "deploy"
LAYOUTS_BY_WORD = {
    r"systemctl|journalctl|systemd|--via|host (add(?!-service audit)|grow|password|emergency)\b": {SYSTEMD},
    r"docker|containers\.md": {COMPOSE},
    r"kubectl|--namespace|kubernetes|host admit|the chart": {KUBERNETES},
    r"keystead up\b|\.log\b": {UP},
    r"--audit-keep|--keep-days|--with-root-slots|backup continuous": {UP, SYSTEMD, COMPOSE},
    r"--data\b": {UP, SYSTEMD, COMPOSE},
}
COMMAND_PATTERN = re.compile(
    r"(?<![\w/-])(?:keystead|docker compose|kubectl|systemctl|journalctl) .*?(?=[;,)]| \(| (?:on|there|with) |$)"
)
PROGRAM_PATTERN = re.compile(r"keystead (?:--namespace kms )?")


def lacks_namespace(arguments: str) -> bool:
    return find_command_or_group(arguments.split()).kubernetes is Kubernetes.NO_CLUSTER


def find_command_error(command: str, layout: LayoutName) -> str:
    """Return why a command would not work in a layout; empty if it would."""
    if program := PROGRAM_PATTERN.match(command):
        arguments = command[program.end() :]
        is_for_clients = arguments.startswith("key ")
        if layout is KUBERNETES and program[0] == "keystead " and not is_for_clients:
            return "does not reach the installation"
        if layout is KUBERNETES and not is_for_clients and lacks_namespace(arguments):
            return "does not work with --namespace"
        if layout is UP and not is_for_clients and arguments != "up" and "--data DATA" not in arguments:
            return "acts on another data directory"
        return find_usage_error(shlex.split(arguments))
    words = shlex.split(command)
    if words[0] == "docker":
        files = "".join(path.read_text() for path in DEPLOY.glob("container/compose*.yaml"))
        is_known = all(f"\n  {name}:\n    " in files for name in words[3:] if name != "--detach")
    elif words[0] == "kubectl":
        roles = {*re.findall(r"keystead/role=(\S+)", command)}
        pods = {"module", "coordinator", "authentication", "cryptography", "identity", "kmip"}
        is_known = words[1:3] == ["--namespace", "kms"] and roles <= pods
    else:
        unit = re.sub("@.*", "@", words[-1])
        is_known = any(DEPLOY.glob(f"systemd/{unit if '.' in unit else f'{unit}.service'}"))
    return "" if is_known else "names something that the layout lacks"


@pytest.mark.parametrize("layout", LayoutName)
def test_every_next_step_parses_and_belongs_in_its_layout(layout: LayoutName) -> None:
    errors = set()
    for finding in render_findings(layout):
        assert finding.next_step, finding.code
        text = f"{finding.what}; {finding.next_step}"
        for pattern, layouts in LAYOUTS_BY_WORD.items():
            if layout not in layouts and (word := re.search(pattern, text)):
                errors.add(f"{finding.code}: {word[0]} belongs in another layout")
        for command in COMMAND_PATTERN.findall(text):
            if error := find_command_error(command, layout):
                errors.add(f"{finding.code}: {command}: {error}")
    assert not errors, "\n".join(sorted(errors))


@pytest.mark.parametrize(
    ("command", "layout"),
    [
        ("keystead status", UP),
        ("keystead status", KUBERNETES),
        ("keystead statuses", COMPOSE),
        ("docker compose logs storage", COMPOSE),
        ("journalctl -u keystead-module-1", SYSTEMD),
        ("keystead --namespace kms host cores 2", KUBERNETES),
    ],
)
def test_a_wrong_command_is_noticed(command: str, layout: LayoutName) -> None:
    assert find_command_error(command, layout)


def test_every_code_is_used_once_and_has_an_example() -> None:
    source = "".join(path.read_text() for path in SOURCE.rglob("*.py"))
    codes = re.findall(r'\bFinding\(\s*"([^"]+)",\s*Severity|\bStateRisk\(\s*"([^"]+)"', source)
    rendered = {finding.code for layout in LayoutName for finding in render_findings(layout)}
    assert sorted(map("".join, codes)) == sorted(rendered), "add a situation to examples.py"


def test_a_warning_has_a_label_a_code_and_its_released_line(capsys) -> None:
    report = judging.build_checked_report(replace(SOUND, full_object_store=Path("objects")))
    what, step = "the disk of objects is too full for new objects", "free space, or enlarge it"
    assert report.warnings == report.failed_checks == [f"{what}: {step}"]
    assert [(finding.code, finding.severity) for finding in report.findings] == [("object-store-full", "warning")]
    print_status(replace(report, failed_checks=None), DATA)
    assert f"\nwarning: {what}\n  next: {step}\n" in capsys.readouterr().out
