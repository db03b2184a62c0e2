"""The steps that concern the host, its database and its backups. After each, the operator follows ``status``."""

import re
import shutil
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random  # noqa: TID251 - seeded

from botocore.exceptions import ReadTimeoutError

from keystead.host.exit_status import ExitStatus
from keystead.host.service_names import read_module_list
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import (
    ON_POSTGRESQL,
    change_settings,
    modify_repository,
    query_repository,
    read_kept_settings,
)
from tests.backup_files import start_continuous_backup, write_unencrypted_file
from tests.operators.advice import READABLE, Operator, find_commands
from tests.operators.disaster import list_ways_back, start_restored_host
from tests.operators.features import Feature
from tests.operators.host import Host
from tests.operators.site import DAY_SECONDS, REGIONS

AUTOMATIC_BACKUPS = "keystead backup setup --to TARGET --recovery-key recovery.key"
EARLIER_BACKUPS = "the continuous backup with an unencrypted file"
"""Stands for what version 0.11 could leave. The operator keeps it until ``status`` advises something else."""
_DAMAGE_EVENT_PATTERN = re.compile("backup_segment_lost|backup_chain_ended|full_backup_lost")


class History:
    """Each method in ``STEPS`` is one step."""

    def __init__(self, operator: Operator, random: Random) -> None:
        self.operator = operator
        self.random = random
        self.keys = operator.keys
        self.site = operator.site
        self.owner = operator.owner
        self.safe = operator.safe

    @property
    def host(self) -> Host:
        return self.operator.host

    @contextmanager
    def stopped(self):
        self.host.stop()
        yield
        self.host.start()

    def set_up(self, command: str) -> None:
        self.host.start()
        self.encrypt()
        self.encrypt()
        if command == EARLIER_BACKUPS:
            assert start_continuous_backup(self.host.data, self.operator.target)
            self.operator.last_backup = str(self.site.folder / "full.backup")
            write_unencrypted_file(self.host.data, Path(self.operator.last_backup), root_slots=True)
            wait_until(lambda: not self.host.read_status()["continuous_backup"]["needs_full_backup"])
        else:
            self.operator.enter(command)

    def note_change(self) -> None:
        """Have the next check wait until the continuous backup is complete up to now."""
        self.host.changed_at = time.monotonic()

    def encrypt(self) -> bytes:
        key = retry_until_success(self.host.kms.create_key)["KeyMetadata"]["KeyId"]
        blob = self.host.kms.encrypt(KeyId=key, Plaintext=b"payroll")["CiphertextBlob"]
        self.keys[blob] = key
        self.operator.expect(blob, READABLE)
        return blob

    def work(self) -> None:
        # The first key is never disabled, so that there is always a readable ciphertext to lose.
        self.operator.revoke(self.random.choice(list(self.keys)[1:]))
        self.encrypt()

    def back_up(self) -> None:
        self.operator.enter("keystead backup now")

    def replace_recovery_key(self) -> None:
        """The command advises a drill."""
        self.operator.recovery_key = f"{self.site.choose_name('recovery')}.key"
        self.operator.enter("keystead backup recipient replace --recovery-key recovery.key")

    def add_recovery_key(self) -> None:
        self.operator.recovery_key = f"{self.site.choose_name('recovery')}.key"
        self.operator.enter("keystead backup recipient add --recovery-key recovery.key")

    def restore_with_outdated_key(self) -> None:
        outdated = self.operator.recovery_key
        self.replace_recovery_key()
        self.work()
        with self.stopped():
            self.operator.check_for_silent_omissions(f"--recovery-key {outdated}")

    def fork(self) -> None:
        """Let a restored host use the target too, and then restore the original's history."""
        source = f"--from {self.operator.target} --recovery-key {self.operator.recovery_key}"
        copy = self.operator.create_host()
        way = list_ways_back(self.host.read_status())[0]
        keys_of_copy = []
        with self.stopped():
            copy.run(f"keystead restore {source} --data {copy.data}")
            try:
                start_restored_host(copy, self.safe, way)
                copy.run(f"keystead backup setup {source.replace('--from', '--to')} --data {copy.data}")
                if self.random.randrange(2):
                    keys_of_copy.append(copy.kms.create_key()["KeyMetadata"]["KeyId"])
                else:
                    copy.kms.disable_key(KeyId=next(iter(self.keys.values())))
            finally:
                copy.stop()
        self.work()
        with self.stopped():
            assert "went on separately" in copy.run(f"keystead restore {source} --dry-run", check=False).stderr
            for host in (self.host, copy):
                options = f"--recovery-key {self.operator.recovery_key} --backup {host.read_stream_id()}"
                self.operator.check_for_silent_omissions(options, *keys_of_copy)
        choice = f"--backup {self.host.read_stream_id()}"
        self.operator.follow(f"keystead restore {source} {choice} --data {self.operator.create_host().data}")

    def add_region(self) -> None:
        region = REGIONS[len(self.host.directories)]
        self.host.stop()
        self.host.start(region)
        key = self.host.service.create_client(region).create_key()["KeyMetadata"]["KeyId"]
        self.operator.keys_of_other_regions.add(key)
        self.back_up()

    def change_target(self) -> None:
        self.operator.target = self.operator.target.with_name(self.site.choose_name("target"))
        self.operator.target.mkdir()
        self.operator.enter(AUTOMATIC_BACKUPS)

    def set_up_again(self) -> None:
        """Switch the backups off, and on again with a new stream key."""
        self.operator.enter("keystead backup continuous --off")
        self.work()
        self.operator.enter(AUTOMATIC_BACKUPS)

    def rotate(self) -> None:
        self.shorten_rotations()
        begun = self.host.enter("keystead rotation begin --yes", check=False)
        assert begun.returncode in {0, 6}, begun.stderr  # an earlier step may prevent the healing
        self.host.enter("keystead rotation status --follow")
        self.wait_for_new_sessions()
        self.encrypt()

    def shorten_rotations(self) -> None:
        """Leave out the minute between the rewrapping and the retirement."""
        overrides = read_kept_settings(self.host.data).get("overrides", {})
        if overrides.get("coordinator", {}).get("rotation_settle") != 0:
            with self.stopped():
                change_settings(self.host.data, overrides={"coordinator": {"rotation_settle": 0}})

    def wait_for_new_sessions(self) -> None:
        # Without the usual minute before the retirement, services first have to renew their sessions.
        # One module can still accept an old session while the other rejects it.
        self.host.wait_for_modules()
        wait_until(lambda: get_outcome(self.host.kms.generate_random, NumberOfBytes=1) == READABLE)

    def shorten_retirement(self) -> None:
        result = self.host.enter("keystead domain request change-parameters --retirement 1s", check=False)
        assert result.returncode == 0 or "parameters unchanged" in result.stderr

    def rotate_and_drop(self) -> None:
        self.shorten_retirement()
        self.rotate()
        # Only an automatic backup to another disk permits the drop.
        if self.host.read_status()["automatic_backup"]["is_on_host"]:
            self.back_up()
        while "drop-domain-key" not in (command := wait_until(self._read_rotation_advice)[0]):
            self.operator.follow(command)
        self.operator.follow(command)

    def _read_rotation_advice(self) -> list[str]:
        lines = self.host.enter("keystead rotation status").stdout.splitlines()
        return find_commands("\n".join(line for line in lines if "to undo that" not in line))

    def _format_signature(self) -> str:
        return f"--sign-with {self.host.data}/operator/operator_key"

    def change_members(self) -> None:
        modules = read_module_list(self.host.data)
        if modules[2:]:
            self.remove_module(modules[-1])
        else:
            self.add_module()

    def add_module(self) -> None:
        """Add a module that keeps its root secret where the features say."""
        command = f"keystead module add {self._format_signature()}"
        if Feature.HSM in self.site.features:
            command += f" --device {self.site.device_file}"
        if Feature.MEMORY in self.site.features:
            command += " --root-slot memory"
        result = self.host.enter(command, check=False)
        self.host.enter(command + re.findall(r" --fingerprint \S+", result.stderr)[0])
        self.operator.heed_output()

    def remove_module(self, name: str) -> None:
        self.host.enter(f"keystead module remove {name} {self._format_signature()}")

    def replace_modules(self) -> None:
        """Add two modules, and remove all others."""
        former = read_module_list(self.host.data)
        self.add_module()
        self.add_module()
        for name in former:
            self.remove_module(name)

    def take_snapshot(self) -> None:
        with self.stopped():
            self.host.take_snapshot()
        self.work()

    def revert_host(self, *, only_database: bool = False) -> None:
        if not self.host.has_snapshot():
            self.take_snapshot()
        with self.stopped():
            self.host.revert(only_database=only_database)

    def fail_over(self) -> None:
        """Switch to a copy of the database that lacks the latest changes."""
        self.take_snapshot()
        self.revert_host(only_database=True)

    def lose_host(self) -> None:
        """Continue on a restored host."""
        command = self.operator.format_restore_command(self.host.read_status(), self.operator.create_host().data)
        self.operator.follow(command)
        if "--recovery-key" in command:
            finish = f"keystead restore --finish --take-over --recovery-key {self.operator.recovery_key}"
            finished = self.host.enter(finish, check=False)
            assert finished.returncode in {ExitStatus.DONE, ExitStatus.WAITING}, finished.stderr
        self.finish_restore()

    def finish_restore(self) -> None:
        self.operator.follow_status()
        self.operator.enter("keystead repository confirm-clock")

    def crash(self) -> None:
        self.work()
        self.host.kill()
        self.host.start()

    def leave_changes_uncommitted(self) -> None:
        """Have a module sign a change that the database rejects, and one that a crash keeps from being stored."""
        first, second, *_ = self.keys.values()
        alias = f"alias/{self.site.choose_name('taken')}"
        self.host.kms.create_alias(AliasName=alias, TargetKeyId=first)
        assert get_outcome(self.host.kms.create_alias, AliasName=alias, TargetKeyId=second) == "AlreadyExistsException"
        impatient = self.host.service.create_client(retries=SINGLE_ATTEMPT_RETRIES, read_timeout=0.5)
        with self.host.lock_keys():
            with suppress(ReadTimeoutError):
                impatient.disable_key(KeyId=first)
            self.host.kill()
        self.host.start()

    def clone(self) -> None:
        """Run a copy of the data directory, and revoke everything in it."""
        copy = self.operator.create_host()
        with self.stopped():
            self.host.copy_to(copy.data)
        try:
            copy.start()
            for key in self.keys.values():
                copy.kms.disable_key(KeyId=key)
        finally:
            copy.stop()

    def step_clock(self) -> None:
        with self.stopped():
            self.site.clock.advance(self.random.choice((-3 * DAY_SECONDS, -120, 120, 3 * DAY_SECONDS)))
        self.work()

    def idle_for_a_week(self) -> None:
        with self.stopped():
            self.site.clock.advance(8 * DAY_SECONDS)
            self.host.expire_journal()
        self.work()

    def damage_target(self) -> None:
        """Break something that a restore needs. The restart has the target read now, instead of within an hour."""
        self.work()
        with self.stopped():
            pattern = self.random.choice(("*.segment", "*.age"))
            file = max((self.operator.target / self.host.read_stream_id()).glob(pattern))
            damage = self.random.choice((_overwrite, Path.unlink))
            print(f"{damage.__name__}: {file}")  # noqa: T201
            damage(file)
        wait_until(lambda: _DAMAGE_EVENT_PATTERN.search(self.host.read_log()))

    def empty_target(self) -> None:
        """Delete all files in the target while the host runs."""
        earlier_count = self.host.read_log().count("full_backup_lost")
        for file in self.operator.target.glob("*/*"):
            file.unlink(missing_ok=True)
        # The log would not show a second loss of segments, because it leaves out repeated events.
        wait_until(lambda: any(self.operator.target.glob("*/*.segment")))
        wait_until(lambda: self.host.read_log().count("full_backup_lost") > earlier_count)
        self.work()

    def replace_target_disk(self) -> None:
        """Leave the target without even the directories of the hosts."""
        with self.stopped():
            for directory in self.operator.target.iterdir():
                shutil.rmtree(directory)
        self.work()

    def roll_back_key(self) -> None:
        self._undo_revocation()
        assert self.operator.follow_first_advice()
        with self.stopped():
            self.host.may_have_rolled_back_keys = False

    def accept_rolled_back_key(self) -> None:
        self._undo_revocation()
        self.operator.enter("keystead repository accept-loss")
        self.host.may_have_rolled_back_keys = False
        assert any(b"repository-accept-loss" in file.read_bytes() for file in self.host.data.glob("auth*/trail-*/*"))

    def _undo_revocation(self) -> None:
        blob = self.encrypt()
        key = self.keys[blob]
        (row,) = query_repository(self.host.data, "SELECT head, head_hash FROM keys WHERE key_id = ?", key)
        self.operator.revoke(blob)
        with self.stopped():
            modify_repository(self.host.data, ("UPDATE keys SET head = ?, head_hash = ? WHERE key_id = ?", (*row, key)))
            self.host.may_have_rolled_back_keys = True
        wait_until(lambda: "keys_rolled_back" in self.host.read_log())
        assert self.host.try_to_decrypt([blob]) != {blob: READABLE}


def _overwrite(file: Path) -> None:
    file.write_bytes(b"damaged")


STEPS = (
    *("work", "back_up", "rotate", "rotate_and_drop", "change_members", "revert_host", "fail_over", "lose_host"),
    *("crash", "leave_changes_uncommitted", "step_clock", "idle_for_a_week", "damage_target", "empty_target"),
    *("replace_target_disk", "roll_back_key", "accept_rolled_back_key", "change_target", "set_up_again"),
    # On PostgreSQL, a copy of the data directory would share the database.
    *(() if ON_POSTGRESQL else ("clone",)),
)


def choose_steps(random: Random, count: int) -> list[str]:
    """Return random steps. A revert goes back across some of those before it."""
    automatic_steps = ["replace_recovery_key", "add_recovery_key", "restore_with_outdated_key", "fork", "fork"]
    steps = random.choices([*STEPS, "revert_host", "revert_host", *automatic_steps], k=count)
    if "revert_host" in steps:
        steps.insert(random.randint(0, steps.index("revert_host")), "take_snapshot")
    if not ON_POSTGRESQL and random.randrange(3) == 0:
        steps.insert(0, "add_region")
    return steps
