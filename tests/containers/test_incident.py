"""Follows ``incidents.md`` under Compose, and then tries a backup that was stolen with its recovery key."""

import configparser
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.acceptance.incident import KeptCopy, Report, read_step
from tests.containers.engine import Engine
from tests.containers.operating import (
    CD_COMMAND,
    ENDPOINT,
    PAGE,
    encrypt,
    read_commands,
    set_up_backups,
    start,
)
from tests.hosts import pages
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2_400)]


class Operator:
    """A shell in ``deploy/container``, with its script on the path."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.folder = Path(self.type("pwd").strip())
        self.time = ""

    def type(self, *commands: str) -> str:
        return self._engine.type(CD_COMMAND, *commands)

    def type_with_new_files(self, *commands: str) -> None:
        self.type("\n".join(commands).replace("recovery.key", "new.key"))

    def back_up(self) -> None:
        self.type("keystead backup now")

    def read_report(self) -> Report:
        command = f"keystead status --exposed-at {self.time} --json"
        return Report(self._engine.attempt(CD_COMMAND, command).stdout)

    def list_kinds(self) -> list[str]:
        return [step["secret"]["kind"] for step in retry_slowly(self.read_report).replaceable]

    def encrypt(self, *before: str) -> list[bytes]:
        """Return ciphertexts under the key ``payroll``, and under a new key."""
        options = f"{ENDPOINT} --plaintext b2xk --query CiphertextBlob --output text | base64 -d"
        self.type(
            *pages.find_commands(PAGE, "Containers", "export"),
            *before,
            f"aws kms encrypt --key-id alias/payroll {options} > of-old-key",
            f"key=$(aws kms create-key {ENDPOINT} --query KeyMetadata.KeyId --output text)",
            f"aws kms encrypt --key-id $key {options} > of-new-key",
        )
        return [(self.folder / name).read_bytes() for name in ("of-old-key", "of-new-key")]


def replace_modules(operator: Operator) -> None:
    operator.type("echo six words that dice have chosen > passphrase")
    operator.type_with_new_files(*read_commands("Make a recovery member"))
    operator.type_with_new_files(*read_commands("Restore with a recovery member"))


def replace_service_keys(operator: Operator) -> None:
    begin, restart, finish = (command.replace("TIME", operator.time) for command in read_step("Under Compose"))
    (advised,) = set(operator.read_report().list_commands("service-key"))
    assert advised.replace("OPERATOR_KEY", "operator_key") == f"{begin} --data /var/lib/keystead"
    for command in (f"{begin} --yes", finish):  # no key is removed while a service runs with it
        printed = operator.type(f'{command} 2>&1 || echo "status $?"')
        assert f"next: {restart}" in printed
        assert "status 6" in printed
    operator.type(restart, finish)


def test_a_restore_with_a_recovery_member_shuts_the_copy_out(engine: Engine, tmp_path: Path) -> None:
    start(engine)
    operator = Operator(engine)
    operator.type(
        "cp operator/operator_key . && ssh-keygen -q -t ed25519 -N '' -f cy",
        "keystead domain request --sign-with operator_key change-parameters --retirement 1s",
    )
    encrypt(engine)
    key = f"$(aws kms list-keys {ENDPOINT} --query 'Keys[0].KeyId' --output text)"
    earlier = operator.encrypt(f"aws kms create-alias {ENDPOINT} --alias-name alias/payroll --target-key-id {key}")
    set_up_backups(engine)
    operator.type("cp -a /mnt/backup stolen-files")
    operator.type("keystead restore --from stolen-files --recovery-key recovery.key --data stolen")
    profiles = configparser.ConfigParser()
    profiles.read(operator.folder / "operator/credentials")
    stolen = {name: profiles["default"][name] for name in ("aws_access_key_id", "aws_secret_access_key")}
    operator.time = datetime.now(UTC).isoformat()

    assert operator.read_report().kinds[0] == "recovery-key"
    (revoke,) = operator.read_report().list_commands("access-key")
    operator.type(revoke, *read_step("3.")[:2])
    assert operator.list_kinds()[0] == "operator-key"
    operator.type(*read_step("4."), "cp cy operator_key")
    assert operator.list_kinds()[0] == "module"
    replace_modules(operator)
    assert operator.list_kinds()[0] == "service-key"
    replace_service_keys(operator)
    assert operator.list_kinds()[0] == "domain-key"

    begin, drop = read_step("6.")
    operator.type(begin)
    retry_slowly(lambda: operator.type("keystead rotation status | grep retired"))
    operator.back_up()
    operator.type(f"{drop} --yes || test $? = 6")  # the old modules have confirmed no destruction
    operator.back_up()
    assert operator.list_kinds()[0] == "tls-key"
    operator.type(*read_step("7."), "docker compose cp cryptography:/etc/keystead/trust.pem .")
    assert operator.list_kinds()[0] == "identity-store"
    operator.type(*operator.read_report().list_commands("identity-store"))
    operator.type("keystead principal key root > root.env")
    (rotate,) = operator.read_report().list_commands("kms-keys")
    operator.type("keystead access grant admin --job admin", "keystead access import admin.profile")
    operator.type(f"{rotate} --profile admin")
    assert not operator.read_report().kinds
    operator.type(f"keystead status --exposed-at {operator.time}")

    later = operator.encrypt(". ./root.env")
    operator.back_up()
    with pytest.raises(AssertionError, match="UnrecognizedClient"):
        operator.encrypt()
    operator.type("cp -a /mnt/backup later-files")
    operator.type("keystead restore --from later-files --recovery-key new.key --data later")
    for name in ("stolen", "later"):
        shutil.move(operator.folder / name, tmp_path)
    copy = KeptCopy(tmp_path / "stolen", {"region_name": "us-east-1", **stolen})
    assert copy.decrypt_alone(*earlier, *later) == [True, True, False, False]
    assert copy.decrypt_with(tmp_path / "later", *later) == [False, False]
    copy.require_shut_out(tmp_path / "later")
