"""An operator who runs what Keystead prints, and the promises that Keystead must keep to that operator."""

import re
import time
from itertools import count
from pathlib import Path

from tests.acceptance.probes import wait_until
from tests.operators.host import Host

READABLE, REVOKED = "served", "DisabledException"
_COMMAND_PATTERN = re.compile(
    r"keystead (?:backup|restore|repository|domain request|rotation)\b.*?(?=[;,(]|\. |$)", re.MULTILINE
)
_MAX_ADVISED_COMMANDS = 12
_RECORD_CACHE_SECONDS = 1.5
"""For this long, a front end may hide what a command did to the database."""


def find_commands(text: str) -> list[str]:
    return [command.strip() for command in _COMMAND_PATTERN.findall(text)]


class Operator:
    """Fills in only the placeholders of a command, and confirms its questions."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.host = Host(folder / "data")
        self.target = folder / "target"
        self.expected: dict[bytes, str] = {}
        """What Decrypt must do with each ciphertext."""
        self.last_backup = ""
        self.may_have_rolled_back_keys = False
        self._numbers = count()

    def choose_directory(self) -> Path:
        return self.folder / f"host-{next(self._numbers)}"

    def follow(self, command: str) -> None:
        """Run a command and the next steps that it prints, and check that it did no harm."""
        command = command.replace("TARGET", str(self.target)).replace("BACKUP", self.last_backup)
        before = self.host.try_to_decrypt(self.expected)
        if command.startswith("keystead restore"):
            output = self._move_to_restored_host(command)
        else:
            result = self.host.run(command + " --yes" * ("accept-loss" in command))
            output = result.stdout + result.stderr
        if file := re.match(r"keystead backup --to (\S+)", command):
            self.last_backup = file[1]
        if "restart the security modules" in output:
            self.host.stop()
            self.host.start()
        elif command.startswith("keystead repository"):
            cache_expiry = time.monotonic() + _RECORD_CACHE_SECONDS
            wait_until(lambda: time.monotonic() > cache_expiry)
        self._check_for_harm(command, output, before)
        for line in re.findall(r"next: .*", output):
            for following in find_commands(line)[:1]:
                self.follow(following)

    def _check_for_harm(self, command: str, output: str, before: dict[bytes, str]) -> None:
        for blob, outcome in self.host.try_to_decrypt(self.expected).items():
            if before[blob] == READABLE:
                assert outcome in {READABLE, self.expected[blob]}, f"{command} made a ciphertext unreadable: {outcome}"
            elif outcome == READABLE and self.expected[blob] == REVOKED:
                assert "repeat the lost changes" in output, f"{command} silently undid a revocation"
                self.expected[blob] = READABLE

    def _move_to_restored_host(self, command: str) -> str:
        self.host.stop()
        result = self.host.run(command)
        self.host = Host(self.folder / command.rpartition("--data ")[2])
        self.host.start_restored()
        return result.stdout + result.stderr

    def follow_status(self) -> dict:
        """Follow the advice of ``status`` until it has none, and the target has all changes. Return that status."""
        for _ in range(_MAX_ADVISED_COMMANDS):
            status, commands = self._wait_for_advice()
            if not commands:
                assert self.host.try_to_decrypt(self.expected) == self.expected, "status is healthy, but keys are wrong"
                return status
            self.follow(commands[0])
        message = "following the advice does not end in a healthy status"
        raise AssertionError(message)

    def _wait_for_advice(self) -> tuple[dict, list[str]]:
        since = time.monotonic()
        seen = []

        def read_advice():
            asked = time.monotonic()
            status = self.host.read_status()
            advice = [f"{problem['what']}; {problem['next_step']}" for problem in status["problems"]]
            advice += status["warnings"]
            if seen[-1:] != [advice]:
                seen.append(advice)
                print("status:", *advice, sep="\n  ")  # noqa: T201
            is_alarmed = any("rolled back or deleted" in text for text in advice)
            assert self.may_have_rolled_back_keys or not is_alarmed, "false alarm about a rolled-back key"
            commands = find_commands("\n".join(advice))
            continuous = status["continuous_backup"]
            is_shipped = continuous is not None and asked - continuous["lag_seconds"] > since
            if commands or (status["healthy"] and not status["problems"] and is_shipped):
                return status, commands
            return None

        return wait_until(read_advice)

    def check_promised_restore(self, status: dict) -> None:
        """If ``status`` says that a restore is possible, do one on an empty host."""
        automatic = status.get("automatic_backup")
        report = automatic or status["backup"]
        if not report or not report["restorable"] or report.get("also_needs"):
            return
        source = f"{self.last_backup} --changes-from {self.target}"
        if automatic:
            source = f"--from {self.target} --recovery-key recovery.key"
        empty = Host(self.choose_directory())
        try:
            empty.run(f"keystead restore {source} --data {empty.data}")
            empty.start_restored()
            assert empty.try_to_decrypt(self.expected) == self.expected
            assert "rolled back" not in str(empty.read_status()["problems"])
        except AssertionError as error:
            error.add_note("status promised this restore")
            raise
        finally:
            empty.stop()
