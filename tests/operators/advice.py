"""An operator who runs what Keystead prints, and the promises that Keystead must keep to that operator."""

import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from pathlib import Path

from keystead.backup.full.recovery_keys import compute_fingerprint, read_recovery_key
from keystead.host.exit_status import ExitStatus
from keystead.key_requests.records_cache import CACHE_TTL_SECONDS
from tests.acceptance.probes import wait_until
from tests.operators.disaster import BACKUP_ALONE, WITH_HSM, list_ways_back, start_restored_host
from tests.operators.features import Feature
from tests.operators.host import Host
from tests.operators.opening import WITHOUT_ALIAS, describe_lost_objects, find_lost_ciphertexts
from tests.operators.owner import Owner
from tests.operators.safe import PASSPHRASE_FILE, Safe
from tests.operators.site import REGIONS, Site

READABLE, REVOKED = "served", "DisabledException"
_COMMAND_PATTERN = re.compile(
    r"keystead (?:backup|restore|repository|domain request|rotation|take-over)\b.*?(?=[;,(]|\. |$)", re.MULTILINE
)
_QUESTION_PATTERN = re.compile("accept-loss|confirm-clock|take-over")
_OPTIONAL_PATTERN = re.compile("keystead backup (drill|list)")
"""The promises must also hold for an operator who ignores these notes."""
_DRILL_IS_DUE = "no drill has opened the backups"
"""The operator drills only when nothing else is left to do, and if the check must pass."""
_REGIONS_NEED_HSM_PATTERN = re.compile(rf"opened no key in (?!{REGIONS[0]}).*\n *to open them, repeat it with --device")
"""Only the first region has the recovery member."""
_MAX_ADVISED_COMMANDS = 12
_SHIPPING_SECONDS = 6.0
"""After this long without an upload, ``status`` may have advice about the reason."""


def find_commands(text: str) -> list[str]:
    return [command.strip() for command in _COMMAND_PATTERN.findall(text)]


def _list_advice(status: dict) -> list[str]:
    problems = [f"{problem['what']}; {problem['next_step']}" for problem in status["problems"]]
    warnings = [line for line in status["warnings"] if not _OPTIONAL_PATTERN.search(line)]
    return [*problems, *warnings, *(line for line in status["failed_checks"] if _DRILL_IS_DUE not in line)]


def _is_restore_promised(status: dict) -> bool:
    if not status["failed_checks"]:
        return True
    if automatic := status.get("automatic_backup"):
        return automatic["restorable"] and not automatic["also_needs"]
    full, continuous = status["backup"], status["continuous_backup"]
    is_continued = continuous and not continuous["needs_full_backup"] and not continuous["failing"]
    return bool(is_continued and full and full["restorable"] and not full.get("also_needs"))


class Operator:
    """Fills in only the placeholders of a command, and confirms its questions."""

    def __init__(self, site: Site, target: Path) -> None:
        self.site = site
        self.target = target
        self.host = Host(site.folder / "data", site)
        self.host.uses_postgresql = Feature.POSTGRESQL in site.features
        self.safe = Safe(site)
        self.owner = Owner(site)
        self.step = "set-up"
        self.broken_promises: list[str] = []
        """The history goes on after these, so that one run shows them all."""
        self.expected: dict[bytes, str] = {}
        """What Decrypt must do with each ciphertext."""
        self.keys: dict[bytes, str] = {}
        self.keys_of_other_regions: set[str] = set()
        self._undone_revocations: list[bytes] = []
        self.checks_restores = True
        self.last_backup = ""
        self.recovery_key = "recovery.key"
        self._change_times: dict[bytes, float] = {}
        self._heeded_count = 0

    def report(self, broken_promise: str) -> None:
        self.broken_promises.append(f"{self.step}: {broken_promise}")
        print(f"BROKEN PROMISE: {self.broken_promises[-1]}")  # noqa: T201

    def expect(self, blob: bytes, outcome: str) -> None:
        self.expected[blob] = outcome
        self._change_times[blob] = self.host.changed_at = time.monotonic()

    def create_host(self) -> Host:
        return Host(self.site.folder / self.site.choose_name("host"), self.site)

    def enter(self, command: str) -> None:
        """Run a command of the operator's own on the host, and follow its advice."""
        self.follow(self.host.add_data_option(command))

    def follow(self, command: str) -> None:
        """Run a command. Before a confirmation, the owner keeps what is still needed."""
        if "undelete-keys KEY" in command:  # the advice for held keys ends with the confirmation
            command = self.host.add_data_option("keystead repository confirm-clock")
        if "confirm-clock" in command:
            self._bring_back_keys()
        self._run_with_next_steps(self._fill_in_placeholders(command))

    def _run_with_next_steps(self, command: str) -> None:
        """Run a command and the next steps that it prints, and check that it did no harm."""
        before = self.host.try_to_decrypt(self.expected)
        cache_expiry = time.monotonic() + CACHE_TTL_SECONDS
        if command.startswith("keystead restore"):
            output = self._move_to_restored_host(command)
        else:
            asks = bool(_QUESTION_PATTERN.search(command))
            output = self._run(self.host.sign(command) + " --yes" * asks)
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

    def _run(self, command: str) -> str:
        """Return the output of a command that must succeed. Only a drill may leave further regions to their HSM."""
        result = self.host.run(command, check=False)
        is_left_to_hsm = result.returncode == ExitStatus.WAITING and _REGIONS_NEED_HSM_PATTERN.search(result.stderr)
        assert result.returncode == 0 or (is_left_to_hsm and "--medium" in command), (
            f"{command} failed: {result.stderr}"
        )
        return result.stdout + result.stderr

    def revoke(self, blob: bytes) -> None:
        self.host.kms.disable_key(KeyId=self.keys[blob])
        self.expect(blob, REVOKED)

    def _fill_in_placeholders(self, command: str) -> str:
        command = self._fill_in_secrets(command).replace("--from DIRECTORY", "--from TARGET")
        command = command.replace("--recovery-key FILE", "--recovery-key recovery.key")
        command = command.replace("TARGET", str(self.target)).replace("BACKUP", self.last_backup)
        return command.replace("recovery.key", self.recovery_key)

    def _check_for_harm(self, command: str, output: str, before: dict[bytes, str]) -> None:
        for blob, outcome in self.host.try_to_decrypt(self.expected).items():
            if before[blob] == READABLE and outcome not in {READABLE, self.expected[blob]}:
                self.host.require_outcomes({blob: self.expected[blob]}, f"{command} must do no harm")
            elif before[blob] != READABLE and outcome == READABLE and self.expected[blob] == REVOKED:
                assert "repeat the lost changes" in output, f"{command} silently undid a revocation"
                self._undone_revocations.append(blob)

    def _move_to_restored_host(self, command: str) -> str:
        way = list_ways_back(self.host.read_status())[0]
        self.replace_host(Host(self.site.folder / command.rpartition("--data ")[2], self.site))
        result = self.host.run(command)
        start_restored_host(self.host, self.safe, way)
        return result.stdout + result.stderr

    def replace_host(self, successor: Host) -> None:
        """Stop the host for good. The operator remembers what it has printed."""
        self.heed_output()
        self.host.stop()
        successor.printed, successor.uses_postgresql = self.host.printed, self.host.uses_postgresql
        self.host = successor

    def heed_output(self) -> None:
        """Read what commands have printed since the last time."""
        self.safe.heed(self.host, "\n".join(self.host.printed[self._heeded_count :]))
        self._heeded_count = len(self.host.printed)

    def follow_status(self) -> None:
        """Follow the advice of ``status`` until it has none."""
        for _ in range(_MAX_ADVISED_COMMANDS):
            if not self.follow_first_advice():
                self.host.require_outcomes(self.expected, "status is healthy")
                self._bring_back_keys()
                for loss in describe_lost_objects(self.owner, self.host):
                    self.report(loss)
                return
        message = "following the advice does not end in a healthy status"
        raise AssertionError(message)

    def _bring_back_keys(self) -> None:
        for ciphertext, outcome in find_lost_ciphertexts(self.owner, self.host).items():
            self.report(f"{ciphertext.purpose} ({ciphertext.key_id}) is {outcome}")
            if outcome != WITHOUT_ALIAS:
                self.owner.ciphertexts.remove(ciphertext)

    def follow_first_advice(self) -> bool:
        """Try the restore that ``status`` promises, if any, and run its first command. Return whether there was one."""
        status, commands, stated_time = self._wait_for_advice()
        self.heed_output()
        if self.checks_restores and _is_restore_promised(status):
            self.check_restores(status, stated_time)
        if commands:
            self.follow(commands[0])
        return bool(commands)

    def wait_for_backups(self) -> dict:
        """Return a status that needs no command, without trying the restore that it promises."""
        status, commands, _ = self._wait_for_advice()
        assert not commands
        return status

    def _wait_for_advice(self) -> tuple[dict, list[str], float]:
        """Wait until ``status`` names commands, or passes its check and promises a restore with all changes so far.

        Returns it with the commands, and the monotonic time up to which it says that the target is complete.
        """
        since = self.host.changed_at
        seen = []

        def is_shipped():
            waited = time.monotonic() - since
            return waited > _SHIPPING_SECONDS or 0 < self.host.measure_backup_lag() < waited

        def read_advice():
            asked = time.monotonic()
            status = self.host.read_status()
            advice = self._collect_advice(status)
            if seen[-1:] != [advice]:
                seen.append(advice)
                print("status:", *advice, sep="\n  ")  # noqa: T201
            self.host.check_for_false_alarm()
            commands = find_commands("\n".join(advice))
            stated_time = asked - self._find_lag(status)
            is_complete = stated_time > since
            if commands or (is_complete and self._is_satisfied_with(status)):
                self.safe.heed_status(self.host, status)
                return status, commands, stated_time
            if is_complete:
                self._run_due_drill()
            wait_until(is_shipped)
            return None

        return wait_until(read_advice)

    def _run_due_drill(self) -> None:
        """Run the first drill that the check asks for, if it asks for nothing else."""
        statuses = map(self.host.read_status, self.host.directories)
        findings = [found for status in statuses for found in status["findings"] if found["severity"] != "note"]
        symptoms = {"region-check-failed"}
        if any(found["code"] == "drill-failed" for found in findings):  # the first region only points to that
            symptoms.add("region-backups-failing")
        due = [found for found in findings if found["code"] not in symptoms]
        if not due or any(_DRILL_IS_DUE not in found["what"] for found in due):
            return
        files = {
            compute_fingerprint(read_recovery_key(file).recipient): file for file in self.site.folder.glob("*.key")
        }
        key = next((file for name, file in files.items() if name in due[0]["what"]), self.recovery_key)
        command = due[0]["next_step"].replace("--recovery-key FILE", f"--recovery-key {key}")
        self._run(self._fill_in_secrets(command))

    def _fill_in_secrets(self, command: str) -> str:
        medium = f"--medium {self.safe.recovery_member} --passphrase-file {PASSPHRASE_FILE}"
        command = command.replace("--medium DIRECTORY", medium)
        return command.replace("--device FILE", f"--device {self.site.device_file}")

    def _is_satisfied_with(self, status: dict) -> bool:
        """Only in a history without features may a warning remain that names no command."""
        is_healthy = status["healthy"] and not status["problems"] and _is_restore_promised(status)
        return not status["failed_checks"] or (is_healthy and not self.site.features)

    def _collect_advice(self, status: dict) -> list[str]:
        """Return the advice for all regions."""
        regions = [name for name in self.host.directories if f"the region {name} " in str(status["failed_checks"])]
        statuses = [status, *map(self.host.read_status, regions)]
        return [line for one in statuses for line in _list_advice(one)]

    def _find_lag(self, status: dict) -> float:
        # A lag of 0 means that the clock was set back since the last upload.
        lag = (status["continuous_backup"] or {}).get("lag_seconds") or inf
        return max(lag, self.host.measure_backup_lag() or inf) if status["further_regions"] else lag

    def format_restore_command(self, status: dict, data: Path) -> str:
        source = "BACKUP --changes-from TARGET"
        if status.get("automatic_backup"):
            source = "--from TARGET --recovery-key recovery.key"
        return self._fill_in_placeholders(f"keystead restore {source} --data {data}")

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

    def check_restores(self, status: dict, stated_time: float) -> None:
        """Lose the host, and try each way back that ``status`` offers with nothing but the content of the safe."""
        for way in list_ways_back(status):
            try:
                with self._restore_from_safe(status, way) as restored:
                    losses = list(self._describe_losses(restored, stated_time))
            except AssertionError as error:
                losses = [str(error)]
            for loss in losses:
                self.report(f"status promised a restore with {way}, but {loss}")

    @contextmanager
    def _restore_from_safe(self, status: dict, way: str) -> Iterator[Host]:
        empty = self.create_host()
        empty.printed = self.host.printed.copy()
        empty.may_take_over = way == WITH_HSM
        if way == WITH_HSM:
            empty.hsm = self.safe.restore_hsm()
        elif way != BACKUP_ALONE:
            way = self.safe.copy_medium(way)
        try:
            report = empty.run(self.format_restore_command(status, empty.data)).stdout
            assert "keys up to" in report, "the restore does not say which changes may be missing"
            assert self.keys_of_other_regions <= empty.list_restored_keys()
            assert empty.directories.keys() == self.host.directories.keys(), "a region is missing"
            start_restored_host(empty, self.safe, way)
            yield empty
        finally:
            empty.stop()
        shutil.rmtree(empty.data)

    def _describe_losses(self, restored: Host, stated_time: float) -> Iterator[str]:
        """The restored host must have every change up to the stated time."""
        promised = {blob: self.expected[blob] for blob, changed in self._change_times.items() if changed < stated_time}
        restored.require_outcomes(promised, "the restore succeeded")
        for one, outcome in find_lost_ciphertexts(self.owner, restored, before=stated_time, is_copy=True).items():
            yield f"{one.purpose} ({one.key_id}) is {outcome}"
        yield from describe_lost_objects(self.owner, restored, before=stated_time)
        status = self._remove_missing_modules(restored)
        assert status["healthy"], status["problems"]

    def _remove_missing_modules(self, restored: Host) -> dict:
        """Return the status after the removal of the modules that were added after the backup."""
        status = restored.read_status()
        commands = dict.fromkeys(find_commands("\n".join(_list_advice(status))))
        removals = [command for command in commands if "remove-module" in command]
        for command in removals:
            restored.run(restored.sign(command))
        if not removals:
            return status
        wait_until(lambda: not restored.read_status()["problems"])
        return restored.read_status()
