"""The things that happen in a history. After each of them, the operator follows the advice of ``status``."""

import re
from contextlib import contextmanager
from random import Random  # noqa: TID251 - seeded

from keystead.host.service_names import read_module_list
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import ON_POSTGRESQL, modify_repository, query_repository
from tests.operators.advice import READABLE, REVOKED, Operator, find_commands
from tests.operators.host import Host


class History:
    """Each method in ``STEPS`` is one step."""

    def __init__(self, operator: Operator, random: Random) -> None:
        self.operator = operator
        self.random = random
        self.keys: dict[bytes, str] = {}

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
        with self.stopped():
            # Otherwise each drop would wait for a minute.
            configuration = next(self.host.data.rglob("coordinator.toml"))
            lines = [line for line in configuration.read_text().splitlines() if "rotation_settle" not in line]
            configuration.write_text("\n".join(["rotation_settle = 0", *lines, ""]))
        self.encrypt()
        self.encrypt()
        self.operator.target.mkdir()
        self.operator.follow(command)

    def encrypt(self) -> bytes:
        key = retry_until_success(self.host.kms.create_key)["KeyMetadata"]["KeyId"]
        blob = self.host.kms.encrypt(KeyId=key, Plaintext=b"payroll")["CiphertextBlob"]
        self.keys[blob] = key
        self.operator.expected[blob] = READABLE
        return blob

    def work(self) -> None:
        # The first key never changes, so that there is always a readable ciphertext to lose.
        blob = self.random.choice(list(self.keys)[1:])
        self.host.kms.disable_key(KeyId=self.keys[blob])
        self.operator.expected[blob] = REVOKED
        self.encrypt()

    def back_up(self) -> None:
        if self.host.read_status().get("automatic_backup"):
            self.operator.follow("keystead backup now")
        else:
            self.operator.follow(f"keystead backup --with-root-slots --to {self.operator.choose_directory()}.backup")

    def rotate(self) -> None:
        self.host.run("keystead rotation begin")
        self.host.run("keystead rotation status --follow")
        # Without the usual minute before the retirement, services first have to renew their sessions.
        # One module can still accept an old session while the other rejects it.
        self.host.wait_for_modules()
        wait_until(lambda: get_outcome(self.host.kms.generate_random, NumberOfBytes=1) == READABLE)
        self.encrypt()

    def rotate_and_drop(self) -> None:
        self.host.run(f"keystead domain request {self._format_signature()} change-parameters --retirement 1s")
        self.rotate()
        self.back_up()
        while "drop-domain-key" not in (command := wait_until(self._read_rotation_advice)[0]):
            self.operator.follow(command)
        self.operator.follow(command.replace("request", f"request {self._format_signature()}"))

    def _read_rotation_advice(self) -> list[str]:
        lines = self.host.run("keystead rotation status").stdout.splitlines()
        return find_commands("\n".join(line for line in lines if "to undo that" not in line))

    def _format_signature(self) -> str:
        return f"--sign-with {self.host.data}/operator/operator_key"

    def change_members(self) -> None:
        modules = read_module_list(self.host.data)
        action = f"remove {modules[-1]}" if modules[2:] else "add"
        command = f"keystead module {action} {self._format_signature()}"
        result = self.host.run(command, check=action != "add")
        if result.returncode:
            self.host.run(command + re.findall(r" --fingerprint \S+", result.stderr)[0])

    def take_snapshot(self) -> None:
        with self.stopped():
            self.host.take_snapshot()
        self.work()

    def revert_host(self, *, only_database: bool = False) -> None:
        if not self.host.has_snapshot():
            self.take_snapshot()
            self.operator.follow_status()
        with self.stopped():
            self.host.revert(only_database=only_database)

    def fail_over(self) -> None:
        """Switch to a copy of the database that lacks the latest changes."""
        self.take_snapshot()
        self.operator.follow_status()
        self.revert_host(only_database=True)

    def crash(self) -> None:
        self.work()
        self.host.service.kill_all()
        self.host.service = None
        self.host.start()

    def clone(self) -> None:
        """Run a copy of the data directory, and revoke everything in it."""
        copy = Host(self.operator.choose_directory())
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
            self.host.start(self.random.choice((-120, 120)))
            self.work()
            self.host.stop()

    def idle_for_a_week(self) -> None:
        with self.stopped():
            self.host.expire_journal()
        self.work()

    def damage_target(self) -> None:
        """Lose the newest segment. The restart makes the coordinator read the target now instead of within an hour."""
        with self.stopped():
            segments = sorted(self.operator.target.rglob("*.segment"), key=lambda path: path.stat().st_mtime_ns)
            segments[-1].write_bytes(b"damaged")

    def roll_back_key(self) -> None:
        blob = self.encrypt()
        key = self.keys[blob]
        (row,) = query_repository(self.host.data, "SELECT head, head_hash FROM keys WHERE key_id = ?", key)
        self.host.kms.disable_key(KeyId=key)
        self.operator.expected[blob] = REVOKED
        with self.stopped():
            modify_repository(self.host.data, ("UPDATE keys SET head = ?, head_hash = ? WHERE key_id = ?", (*row, key)))
        wait_until(lambda: not self.host.read_status()["healthy"])
        assert self.host.try_to_decrypt([blob]) != {blob: READABLE}
        self.operator.may_have_rolled_back_keys = True
        self.operator.follow_status()
        self.operator.may_have_rolled_back_keys = False
        assert any(b"repository-accept-loss" in file.read_bytes() for file in self.host.data.glob("auth*/trail-*/*"))


STEPS = (
    *("work", "back_up", "rotate", "rotate_and_drop", "change_members", "take_snapshot", "revert_host", "fail_over"),
    *("crash", "step_clock", "idle_for_a_week", "damage_target", "roll_back_key"),
    # On PostgreSQL, a copy of the data directory would share the database.
    *(() if ON_POSTGRESQL else ("clone",)),
)
