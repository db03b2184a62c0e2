"""What an operator asks after each step of the story, and which answers are true.

An answer may be incomplete if its exit status says so. Where nothing is broken or lost, it must be complete.
"""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from subprocess import CompletedProcess
from typing import Any, TypeAlias

from keystead.host.terminal import ExitStatus

PROFILE = "app"
_Judge: TypeAlias = Callable[[Any], Iterator[str]]
"""Takes the JSON output of a command, and yields what is wrong with it."""


@dataclass(frozen=True)
class Terminal:
    """Runs ``keystead`` commands, as the operator or as a client of one front end."""

    name: str
    run: Callable[[str], CompletedProcess[str]]
    is_cut_off: bool = False


@dataclass
class History:
    """What the clients and the operator have done."""

    uses: Counter[str] = field(default_factory=Counter)
    """The application's acknowledged uses, by key ID."""
    keys_by_step: list[str] = field(default_factory=list)
    """One of the keys that it has created and used after each step."""
    unused_keys: set[str] = field(default_factory=set)
    reader: str = ""
    """The only user with a job for the first key."""


class Questions:
    """Prints every answer, and collects the wrong ones. A life is too long to end at the first."""

    def __init__(self, history: History) -> None:
        self.wrong_answers: list[str] = []
        self._history = history
        self._step = ""
        self._is_whole = True

    def begin_step(self, name: str, *, is_whole: bool) -> None:
        self._step = name
        self._is_whole = is_whole

    def ask_for_status(self, terminal: Terminal) -> None:
        statuses = {ExitStatus.FAILED, ExitStatus.UNREACHABLE}
        if self._is_whole:
            statuses.add(ExitStatus.DONE)
        self._ask(terminal, "status --check", _judge_status, statuses)

    def ask_as_operator(self, terminal: Terminal, archive: str) -> None:
        self._ask(terminal, "audit verify", _judge_trails, {ExitStatus.DONE})
        # Another host may have an unused module, or records that it has not archived yet.
        self._ask(terminal, f"audit verify --archive {archive}", _judge_trails, {ExitStatus.DONE, ExitStatus.WAITING})
        self._ask(terminal, f"access who {self._history.keys_by_step[0]}", self._judge_access, {ExitStatus.DONE})

    def ask_as_client(self, terminal: Terminal) -> None:
        # Only the last step can explain a gap in the events of the key from just before it.
        for key in self._history.keys_by_step[-2:]:
            statuses = {ExitStatus.DONE}
            if not self._is_whole or key != self._history.keys_by_step[-1]:
                statuses.add(ExitStatus.WAITING)
            self._ask(terminal, f"key who {key} --profile {PROFILE}", partial(self._judge_callers, key), statuses)
        self._ask(terminal, f"key list --unused 0 --profile {PROFILE}", self._judge_unused_keys, {ExitStatus.DONE})

    def _ask(self, terminal: Terminal, command: str, judge: _Judge, statuses: set[ExitStatus]) -> None:
        answer = terminal.run(f"{command} --json")
        if terminal.is_cut_off:
            statuses = statuses | {ExitStatus.UNREACHABLE, ExitStatus.WAITING}
        faults = list(judge(json.loads(answer.stdout))) if answer.stdout else []
        if answer.returncode not in statuses:
            faults.append(f"the exit status is {answer.returncode}")
        elif not answer.stdout and not terminal.is_cut_off:
            faults.append("there is no answer")
        question = f"after {self._step}, on {terminal.name}: {command}"
        wrong = [f"WRONG {question}: {fault}" for fault in faults]
        self.wrong_answers += wrong
        heading = f"{time.strftime('%X')} {question}: exit status {answer.returncode}"
        print(heading, " ".join(answer.stdout.split()), answer.stderr, *wrong, sep="\n", flush=True)  # noqa: T201 - shown when the test fails

    def _judge_access(self, report: Any) -> Iterator[str]:
        names = {access["principal"].rpartition(":")[2] for access in report["principals"]}
        # The KMIP client is listed for every key, with the condition that its request comes through KMIP.
        expected = {"root", "user/nas", f"user/{PROFILE}", f"user/{self._history.reader}"}
        if names != expected and not report["unread"]:
            yield f"lists {sorted(names)} instead of {sorted(expected)}"

    def _judge_callers(self, key: str, report: Any) -> Iterator[str]:
        if strangers := [caller for caller in report["callers"] if caller["name"] != PROFILE]:
            yield f"lists {strangers}"
        # A request that was repeated can have several events.
        count = sum(caller["succeeded"] for caller in report["callers"])
        if count < self._history.uses[key] and not report["gaps"]:
            yield f"counts {count} of {self._history.uses[key]} uses, and names no gap"

    def _judge_unused_keys(self, report: Any) -> Iterator[str]:
        """A life must end within an hour: after that, a key that was used can count as unused for 0 days."""
        listed = {key["id"] for key in report}
        if used := listed - self._history.unused_keys:
            yield f"lists the used keys {sorted(used)}"
        if missing := self._history.unused_keys - listed:
            yield f"omits {sorted(missing)}"


def _judge_status(report: Any) -> Iterator[str]:
    """Services may still be starting, but there has been a proved backup since the first day."""
    denials = ("no backup has been proved", "there is no backup", "no full backup of the last")
    yield from (failure for failure in report["failed_checks"] if any(denial in failure for denial in denials))


def _judge_trails(report: Any) -> Iterator[str]:
    yield from (f"finds damage in {trail['trail']}" for trail in report if trail["trouble"] or trail["breaks"])
    if not any(trail["uses"] for trail in report if "module-" in trail["trail"]):
        yield "finds no record of the clients' requests"
