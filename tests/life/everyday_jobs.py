"""The jobs of an ordinary week, which must work on every layout. Each ``test_everyday_jobs.py`` runs them on one."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from subprocess import CompletedProcess

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until

PLAINTEXT = "salaries"


@dataclass(frozen=True)
class Operator:
    """An operator's shell, whose directory has ``operator_key`` and ``recovery.key``, and what differs by layout."""

    attempt: Callable[[str], CompletedProcess[str]]
    keystead: str = "keystead"
    """How the operators' commands begin."""
    client: str = "keystead"
    """How the commands begin that need only a profile."""
    backup: str = "backup now"
    drill: str = "backup drill --recovery-key recovery.key"

    def run_shell(self, command: str) -> str:
        result = self.attempt(command)
        assert result.returncode == 0, _describe(command, result)
        return result.stdout.strip()

    def run(self, arguments: str) -> str:
        return self.run_shell(f"{self.keystead} {arguments}")

    def run_client(self, arguments: str) -> str:
        return self.run_shell(f"{self.client} {arguments}")

    def wait_for(self, command: str, status: int = ExitStatus.DONE) -> None:
        """Repeat a command until it has this exit status, because services learn of a change a moment later."""

        def has_status() -> bool:
            result = self.attempt(command)
            print(_describe(command, result))  # noqa: T201 - shown when the test fails
            return result.returncode == status

        wait_until(has_status)


def _describe(command: str, result: CompletedProcess[str]) -> str:
    return f"$ {command}\n{result.stdout}{result.stderr or ''}exit status {result.returncode}"


def shorten_retirement(operator: Operator) -> None:
    """Call this once before the jobs, or ``shred finish`` waits for an hour."""
    operator.run("domain request --sign-with operator_key change-parameters --retirement 1s")


def run_everyday_jobs(operator: Operator, name: str = "payroll") -> None:
    """Do every job once. With another name for its keys and users, this can be repeated on the same installation."""
    admin = f"{name}-admin"
    _give_access(operator, admin, "--job admin")
    operator.run_client(f"key create {name} --profile {admin}")
    _give_access(operator, name, f"--key {name}")
    _use_profile(operator, name)
    _revoke_access(operator, name)

    operator_key = _add_operator(operator, f"{name}-operator")
    shredded_id = _shred_new_key(operator, f"{name}-tenant", admin)
    _rotate(operator, operator_key)
    _finish_shredding(operator, shredded_id)
    assert operator.run_client(f"decrypt {name}.sealed --profile {admin}") == PLAINTEXT

    operator.run(operator.backup)
    operator.run(operator.drill)
    operator.run("audit verify")
    operator.wait_for(f"{operator.keystead} status --check")


def _give_access(operator: Operator, user: str, options: str) -> None:
    operator.run(f"access grant {user} {options}")
    operator.wait_for(f"{operator.client} access import {user}.profile")


def _use_profile(operator: Operator, name: str) -> None:
    """A person imports the profile, and an application reads the file where it was written."""
    operator.run_shell(f"echo {PLAINTEXT} > {name}.txt")
    operator.run_client(f"encrypt {name}.txt --key {name} --output {name}.sealed --profile {name}")
    variables = f"AWS_CONFIG_FILE={name}.profile AWS_SHARED_CREDENTIALS_FILE=/dev/null"
    application = operator.client.replace("keystead", f"env {variables} keystead")
    assert operator.run_shell(f"{application} decrypt {name}.sealed --profile {name}") == PLAINTEXT
    assert f'user/{name}"' in operator.run(f"access who {name} --json")


def _revoke_access(operator: Operator, name: str) -> None:
    operator.run(f"access revoke {name}")
    operator.wait_for(f"{operator.client} decrypt {name}.sealed --profile {name}", ExitStatus.REFUSED)
    operator.run(f"principal remove user/{name}")


def _add_operator(operator: Operator, name: str) -> str:
    """Return the file with the new operator's key."""
    operator.run_shell(f"keystead operator keygen {name}.key")
    adding = f"add-operator {name} {name}.key.pub --permission govern"
    operator.run(f"domain request --yes --sign-with operator_key {adding}")
    return f"{name}.key"


def _shred_new_key(operator: Operator, key: str, admin: str) -> str:
    """Return the key's ID."""
    created = operator.run_client(f"key create {key} --profile {admin} --json")
    operator.run_client(f"key allow {key} shred --profile {admin}")
    operator.run_client(f"key shred {key} --yes --profile {admin}")
    return re.search(r":key/([0-9a-f-]+)", created)[1]


def _rotate(operator: Operator, operator_key: str) -> None:
    operator.run(f"rotation begin --yes --key {operator_key} || test $? = 6")  # this key may be no quorum
    operator.run("rotation status --follow")


def _finish_shredding(operator: Operator, key_id: str) -> None:
    operator.run(operator.backup)
    operator.run("shred finish --key operator_key --yes --output .")
    operator.run(f"shred verify {key_id}.receipt")
