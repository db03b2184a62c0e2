"""SSH destinations, and what the operator learns when a host fails. A local shell takes the place of SSH."""

import pytest

from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.admin.provision.admission.ssh import Ssh
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UnreachableError, UsageError


def make_ssh(script: str) -> Ssh:
    return Ssh(("sh", "-c", script), "keystead")


@pytest.mark.parametrize(
    ("argument", "expected"),
    [
        ("root@Host-b.example", ("root@Host-b.example", "host-b", "Host-b.example:7601")),
        ("192.0.2.2,name=b", ("192.0.2.2", "b", "192.0.2.2:7601")),
        ("b,address=[2001:db8::2]:7601", ("b", "b", "[2001:db8::2]:7601")),
    ],
)
def test_a_destination_gives_the_name_and_the_address(argument: str, expected: tuple[str, ...]) -> None:
    host = RemoteHost.parse(make_ssh(""), argument)
    assert (host.destination, host.name, host.address) == expected


@pytest.mark.parametrize(
    "argument", ["", "192.0.2.2", "b,port=22", "b,address=b", "coordinator.example", "b.example:22"]
)
def test_a_destination_without_a_name_or_address_is_refused(argument: str) -> None:
    with pytest.raises(UsageError):
        RemoteHost.parse(make_ssh(""), argument)


def test_a_destination_cannot_be_an_option_of_ssh() -> None:
    with pytest.raises(UsageError, match="not an SSH destination"):
        make_ssh("").run("-V")


@pytest.mark.parametrize(
    ("script", "error", "words"),
    [
        ("echo Permission denied. >&2; exit 255", UnreachableError, "to b failed: Permission denied;"),
        ("echo Banner >&2; echo sudo: a password is required >&2; exit 1", ForbiddenError, "^b: sudo: .*NOPASSWD"),
        ("exit 127", NotFoundError, "--remote-command"),
        ("echo No such command >&2; exit 2", UsageError, "install Keystead"),
        (r"printf 'keystead: no\n  wait\n' >&2; exit 3", ForbiddenError, "b: no; on that host: wait"),
        ("echo Please log in as admin", OperatorError, "did not answer like Keystead"),
        ("echo Welcome; echo null", NotFoundError, "b is not set up"),
    ],
)
def test_a_failure_names_the_host_and_the_remedy(script: str, error: type[Exception], words: str) -> None:
    with pytest.raises(error, match=words):
        RemoteHost(make_ssh(script), "b").fetch_keys()


def test_a_host_cannot_control_the_operators_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    make_ssh(r"printf 'keystead: \033[2J' >&2").run("b")
    assert "\x1b" not in capsys.readouterr().err


def test_a_silent_host_is_given_up() -> None:
    with pytest.raises(UnreachableError, match="has not finished"):
        make_ssh("exec sleep 600").run("b", timeout_seconds=0.01)


def test_messages_appear_while_the_command_runs_and_banners_never(tmp_path, monkeypatch) -> None:
    shown = tmp_path / "shown"
    monkeypatch.setattr("keystead.admin.provision.admission.ssh.PROGRESS_INTERVAL_SECONDS", 0.01)
    script = f"echo Banner >&2; echo keystead: working >&2; until grep -q working {shown}; do sleep 0.01; done"
    with shown.open("w") as file, monkeypatch.context() as patch:
        patch.setattr("sys.stderr", file)
        make_ssh(script).run("b")
    assert [shown.read_text().count(text) for text in ("Banner", "working")] == [0, 1]
    assert "still waiting for b" in shown.read_text()
