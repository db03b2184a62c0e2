"""Data goes back in time in a real installation, and brings back what the owners of its keys had undone."""

import shutil

import pytest

from keystead.core.keys.metadata import DAY_MS
from tests.acceptance.moving_clock import use_moving_clock
from tests.acceptance.probes import wait_until
from tests.acceptance.service import SHREDDABLE_POLICY, call_extension_operation, run_keystead_command, running_keystead

pytestmark = [pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


def run(*words):
    result = run_keystead_command(*map(str, words))
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


def call(service, operation, key, **members):
    return call_extension_operation(service.endpoint, service.environment, operation, {"KeyId": key, **members})


def create_key(service):
    return service.create_client().create_key(Policy=SHREDDABLE_POLICY)["KeyMetadata"]["KeyId"]


def test_an_accepted_loss_lists_what_may_have_come_back_and_gives_an_age_limit_a_hold(tmp_path, monkeypatch):
    data = tmp_path / "data"
    with running_keystead(data) as service:
        for name, value in service.environment.items():
            monkeypatch.setenv(name, value)
        aged, deleted, suspended = (create_key(service) for _ in range(3))
        call(service, "PutShreddingRule", aged, AgeInDays=90)
        service.create_client().schedule_key_deletion(KeyId=deleted)
        run("key", "suspend", suspended, "--sealed-key", tmp_path / "sealed", "--yes")

        assert "repository confirm-clock" in run("repository", "accept-loss", "--yes", "--data", data)
        listed = run("repository", "confirm-clock", "--yes", "--data", data)
        assert f"{deleted} is pending deletion" in listed
        assert f"{suspended} is suspended" in listed
        assert "a restore would suspend" in run("key", "reinstate", suspended, "--sealed-key", tmp_path / "sealed")

        wait_until(lambda: "HeldUntilDate" in call(service, "DescribeShredding", aged))
        call(service, "PutShreddingRule", aged, AgeInDays=90)
        wait_until(lambda: "HeldUntilDate" not in call(service, "DescribeShredding", aged))


@pytest.mark.soak
def test_a_reverted_host_shreds_nothing_while_its_backup_target_is_not_mounted(tmp_path):
    data, target, snapshot = tmp_path / "data", tmp_path / "target", tmp_path / "snapshot"
    target.mkdir()

    def read_status():
        return run_keystead_command("status", "--data", str(data)).stdout

    with use_moving_clock(tmp_path / "clock") as clock:
        with running_keystead(data) as service:
            key = create_key(service)
            call(service, "PutShreddingRule", key, AgeInDays=8)
            run("backup", "setup", "--to", target, "--recovery-key", tmp_path / "recovery.key", "--data", data)
        clock.advance(8 * DAY_MS - DAY_MS // 4)
        with running_keystead(data):
            run("repository", "confirm-clock", "--yes", "--data", data)
        shutil.copytree(data, snapshot, ignore=shutil.ignore_patterns("*.sock"))
        with running_keystead(data) as service:
            call(service, "DeleteShreddingRule", key)
        clock.advance(DAY_MS // 2)
        for file in data.glob("repository.sqlite*"):
            file.unlink()
        shutil.copytree(snapshot, data, dirs_exist_ok=True)
        target.rename(tmp_path / "unmounted")

        with running_keystead(data) as service:
            wait_until(
                lambda: (
                    f"backup, so these keys or their imported material are due, but not destroyed yet: {key}"
                    in " ".join(read_status().split())
                )
            )
            (tmp_path / "unmounted").rename(target)
            wait_until(lambda: key in run_keystead_command("repository", "losses", "--data", str(data)).stdout)
            run("repository", "accept-loss", "--yes", "--data", data)
            assert "because a loss of changes may have revived its rule" in run(
                "repository", "confirm-clock", "--yes", "--data", data
            )
            assert "keys_ended" not in service.read_logs()
