"""An operator who runs what Keystead prints, and the promises that Keystead must keep to that operator."""

import re
import time
from itertools import count
from math import inf
from pathlib import Path

from keystead.key_requests.records_cache import CACHE_TTL_SECONDS
from tests.acceptance.probes import wait_until
from tests.operators.host import Clock, Host

READABLE, REVOKED = "served", "DisabledException"
_COMMAND_PATTERN = re.compile(
    r"keystead (?:backup|restore|repository|domain request|rotation)\b.*?(?=[;,(]|\. |$)", re.MULTILINE
)
_MAX_ADVISED_COMMANDS = 12
_SHIPPING_SECONDS = 6.0
"""After this long without an upload, ``status`` may have advice about the reason."""


def find_commands(text: str) -> list[str]:
    return [command.strip() for command in _COMMAND_PATTERN.findall(text)]


def _list_advice(status: dict) -> list[str]:
    problems = [f"{problem['what']}; {problem['next_step']}" for problem in status["problems"]]
    return problems + status["warnings"]


def _is_restore_promised(status: dict) -> bool:
    if automatic := status.get("automatic_backup"):
        return automatic["restorable"] and not automatic["also_needs"]
    full, continuous = status["backup"], status["continuous_backup"]
    is_continued = continuous and not continuous["needs_full_backup"] and not continuous["failing"]
    return bool(is_continued and full and full["restorable"] and not full.get("also_needs"))


class Operator:
    """Fills in only the placeholders of a command, and confirms its questions."""

    def __init__(self, folder: Path, target: Path) -> None:
        self.folder = folder
        self.target = target
        self.clock = Clock()
        self.host = Host(folder / "data", self.clock)
        self.expected: dict[bytes, str] = {}
        """What Decrypt must do with each ciphertext."""
        self.keys: dict[bytes, str] = {}
        self.keys_of_other_regions: set[str] = set()
        self._undone_revocations: list[bytes] = []
        self.checks_restores = True
        self.last_backup = ""
        self.recovery_key = "recovery.key"
        self._change_times: dict[bytes, float] = {}
        self._numbers = count()

    def expect(self, blob: bytes, outcome: str) -> None:
        self.expected[blob] = outcome
        self._change_times[blob] = self.host.changed_at = time.monotonic()

    def choose_name(self, stem: str) -> str:
        return f"{stem}-{next(self._numbers)}"

    def create_host(self) -> Host:
        return Host(self.folder / self.choose_name("host"), self.clock)

    def enter(self, command: str) -> None:
        """Run a command of the operator's own on the host, and follow its advice."""
        self.follow(self.host.add_data_option(command))

    def follow(self, command: str) -> None:
        """Run a command and the next steps that it prints, and check that it did no harm."""
        command = self._fill_in_placeholders(command)
        before = self.host.try_to_decrypt(self.expected)
        cache_expiry = time.monotonic() + CACHE_TTL_SECONDS
        if command.startswith("keystead restore"):
            output = self._move_to_restored_host(command)
        else:
            asks = "accept-loss" in command or "confirm-clock" in command
            result = self.host.run(self.sign(command) + " --yes" * asks)
            output = result.stdout + result.stderr
        if file := re.match(r"keystead backup --to (\S+)", command):
            self.last_backup = file[1]
        if "restart the security modules" in output:
            self.host.stop()
            self.host.start()
        elif command.startswith("keystead repository"):
            # Until then, a front end may hide what the command did to the database.
            wait_until(lambda: time.monotonic() > cache_expiry)
        self._check_for_harm(command, output, before)
        for line in re.findall(r"next: .*", output):
            for following in find_commands(line)[:1]:
                self.follow(following)
        while self._undone_revocations:
            self.revoke(self._undone_revocations.pop())

    def revoke(self, blob: bytes) -> None:
        self.host.kms.disable_key(KeyId=self.keys[blob])
        self.expect(blob, REVOKED)

    def _fill_in_placeholders(self, command: str) -> str:
        command = command.replace("TARGET", str(self.target)).replace("BACKUP", self.last_backup)
        return command.replace("recovery.key", self.recovery_key)

    def sign(self, command: str, host: Host | None = None) -> str:
        """Add the signature of the only operator to a request."""
        option = f"--sign-with {(host or self.host).data}/operator/operator_key"
        return command.replace("domain request", f"domain request {option}")

    def _check_for_harm(self, command: str, output: str, before: dict[bytes, str]) -> None:
        for blob, outcome in self.host.try_to_decrypt(self.expected).items():
            if before[blob] == READABLE and outcome not in {READABLE, self.expected[blob]}:
                self.host.require_outcomes({blob: self.expected[blob]}, f"{command} must do no harm")
            elif before[blob] != READABLE and outcome == READABLE and self.expected[blob] == REVOKED:
                assert "repeat the lost changes" in output, f"{command} silently undid a revocation"
                self._undone_revocations.append(blob)

    def _move_to_restored_host(self, command: str) -> str:
        self.host.stop()
        result = self.host.run(command)
        self.host = Host(self.folder / command.rpartition("--data ")[2], self.clock)
        self.host.start()
        self.host.wait_for_modules()
        return result.stdout + result.stderr

    def follow_status(self) -> None:
        """Follow the advice of ``status`` until it has none."""
        for _ in range(_MAX_ADVISED_COMMANDS):
            if not self.follow_first_advice():
                self.host.require_outcomes(self.expected, "status is healthy")
                return
        message = "following the advice does not end in a healthy status"
        raise AssertionError(message)

    def follow_first_advice(self) -> bool:
        """Try the restore that ``status`` promises, if any, and run its first command. Return whether there was one."""
        status, stated_time = self._wait_for_advice()
        if self.checks_restores and _is_restore_promised(status):
            self._check_restore(status, stated_time)
        commands = find_commands("\n".join(_list_advice(status)))
        if commands:
            self.follow(commands[0])
        return bool(commands)

    def _wait_for_advice(self) -> tuple[dict, float]:
        """Wait until ``status`` names a command, or is healthy and promises a restore with all changes so far.

        Returns it with the monotonic time up to which it says that the target is complete.
        """
        since = self.host.changed_at
        seen = []

        def is_shipped():
            waited = time.monotonic() - since
            return waited > _SHIPPING_SECONDS or 0 < self.host.measure_backup_lag() < waited

        def read_advice():
            asked = time.monotonic()
            status = self.host.read_status()
            advice = _list_advice(status)
            if seen[-1:] != [advice]:
                seen.append(advice)
                print("status:", *advice, sep="\n  ")  # noqa: T201
            self.host.check_for_false_alarm()
            # A lag of 0 means that the clock was set back since the last upload.
            lag = (status["continuous_backup"] or {}).get("lag_seconds") or inf
            is_healthy = status["healthy"] and not status["problems"] and _is_restore_promised(status)
            if find_commands("\n".join(advice)) or (is_healthy and asked - lag > since):
                return status, asked - lag
            wait_until(is_shipped)
            return None

        return wait_until(read_advice)

    def format_restore_command(self, status: dict, data: Path) -> str:
        source = "BACKUP --changes-from TARGET"
        if status.get("automatic_backup"):
            source = "--from TARGET --recovery-key recovery.key"
        return f"keystead restore {source} --data {data}"

    def check_for_silent_omissions(self, options: str, *other_keys: str) -> None:
        """Restore, and require that each key is there or is named, unless the restore reports unreadable backups."""
        empty = self.create_host()
        result = empty.run(
            f"keystead restore --from {self.target} {options} --accept-gap --data {empty.data}", check=False
        )
        if result.returncode:
            assert "opens no backup" in result.stderr
            return
        missing = {*self.keys.values(), *self.keys_of_other_regions, *other_keys} - empty.list_restored_keys()
        assert all(key in result.stderr for key in missing) or re.search("gap: .* another recovery key", result.stderr)
        assert not missing or "all keys were opened" not in result.stdout.partition("\nbackup of")[0]

    def _remove_missing_modules(self, restored: Host) -> None:
        """A backup lacks the modules that were added after it."""
        for command in find_commands("\n".join(_list_advice(restored.read_status()))):
            if "remove-module" in command:
                restored.run(self.sign(command, restored))
                wait_until(lambda: not restored.read_status()["problems"])

    def _check_restore(self, status: dict, stated_time: float) -> None:
        """Restore on an empty host, which must have every change up to the stated time."""
        promised = {blob: self.expected[blob] for blob, changed in self._change_times.items() if changed < stated_time}
        empty = self.create_host()
        try:
            empty.run(self._fill_in_placeholders(self.format_restore_command(status, empty.data)))
            assert self.keys_of_other_regions <= empty.list_restored_keys()
            empty.start()
            empty.wait_for_modules()
            empty.require_outcomes(promised, "the restore succeeded")
            self._remove_missing_modules(empty)
            status = empty.read_status()
            assert status["healthy"], status["problems"]
        except AssertionError as error:
            error.add_note("status promised this restore")
            raise
        finally:
            empty.stop()
