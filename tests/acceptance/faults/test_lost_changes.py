"""A real service on a database that goes back in time, or that shows a change which it never commits."""

import shlex
import shutil
import sqlite3
from contextlib import closing, suppress

import pytest
from botocore.exceptions import ClientError

from tests.acceptance.faults.rollback_evidence import run_command, wait_for_evidence
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import (
    only_sqlite,
    query_repository,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.backup_files import write_copy
from tests.postgresql import running_server
from tests.twice import run_twice

pytestmark = pytest.mark.slow
NO_RETRIES = {"retries": {"total_max_attempts": 1}}
INTERNAL_ERROR_CODE = "KMSInternalException"


def create_key(kms):
    return kms.create_key()["KeyMetadata"]


def test_a_promoted_asynchronous_standby_is_noticed_and_its_missing_changes_are_recovered(tmp_path):
    data = tmp_path / "data"
    with running_server() as primary, primary.run_standby() as standby:
        url = f"{primary.format_url(primary.create_database())},{standby.directory}"
        with running_keystead(data, "--database", url) as service:
            kms = service.create_client(**NO_RETRIES)
            granted, untouched = create_key(kms), create_key(kms)
            root = f"arn:aws:iam::{granted['AWSAccountId']}:root"
            grant = kms.create_grant(KeyId=granted["KeyId"], GranteePrincipal=root, Operations=["Decrypt"])
            wait_for_evidence(data)
            position = primary.query("SELECT pg_current_wal_flush_lsn()")
            wait_until(lambda: standby.query(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t")
            standby.stop("fast")

            kms.revoke_grant(KeyId=granted["KeyId"], GrantId=grant["GrantId"])
            created = create_key(kms)
            ciphertext = kms.encrypt(KeyId=created["KeyId"], Plaintext=b"payroll")["CiphertextBlob"]
            wait_for_evidence(data)
            primary.stop()
            standby.start("fsync=off")
            standby.promote()

            wait_until(lambda: query_repository(data, "SELECT 1 FROM lost_changes"))
            assert run_command(data, "losses")["keys"] == sorted([granted["KeyId"], created["KeyId"]])
            result = run_keystead_command("status", "--data", str(data))
            assert result.returncode != 0
            assert "gone back in time" in result.stdout
            assert "keystead repository recover" in result.stdout
            wait_until(lambda: "changes_lost" in service.read_logs())
            wait_until(lambda: get_outcome(kms.encrypt, KeyId=untouched["KeyId"], Plaintext=b"x") == "served")
            with pytest.raises(ClientError, match="lost changes to it"):
                kms.encrypt(KeyId=granted["KeyId"], Plaintext=b"x")
            with pytest.raises(ClientError, match="Changes are stopped"):
                kms.create_key()
            kms.disable_key(KeyId=untouched["KeyId"])

            report, _ = run_twice(run_keystead_command, "repository recover", "--yes", "--data", data)
            assert report == {"recovered": 3, "remaining": 0, "unconfirmed_keys": [], "changed": True}
            assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"payroll"
            assert kms.list_grants(KeyId=granted["KeyId"])["Grants"] == []
            assert not kms.describe_key(KeyId=untouched["KeyId"])["KeyMetadata"]["Enabled"]
            create_key(kms)
            wait_until(lambda: read_status_json(data)["healthy"])


@only_sqlite("it replaces the database's file")
def test_evidence_survives_a_restart_and_only_the_operator_accepts_the_loss(tmp_path):
    data, database = tmp_path / "data", tmp_path / "data" / "repository.sqlite"
    with running_keystead(data) as service:
        assert "lost changes" not in "".join(service.lines)
        kms = service.create_client()
        key = create_key(kms)["KeyId"]
        with closing(sqlite3.connect(database)) as live, closing(sqlite3.connect(tmp_path / "snapshot")) as snapshot:
            live.backup(snapshot)
        kms.disable_key(KeyId=key)
        request = ("domain", "request", "--data", str(data), "--sign-with", str(data / "operator" / "operator_key"))
        assert run_keystead_command(*request, "add-domain-key").returncode == 0
        wait_for_evidence(data)
    for file in data.glob("repository.sqlite*"):
        file.unlink()
    shutil.copy(tmp_path / "snapshot", database)

    with running_keystead(data) as service:
        kms = service.create_client(**NO_RETRIES)
        advice = "".join(service.lines).partition("warning: the database has lost changes")[2].splitlines()[1]
        assert key in run_keystead_command(*shlex.split(advice.partition("run keystead ")[2])).stdout
        assert get_outcome(kms.encrypt, KeyId=key, Plaintext=b"x") == INTERNAL_ERROR_CODE
        assert "changes are missing" in run_keystead_command(*request, "add-domain-key").stderr
        unconfirmed = run_keystead_command("repository", "accept-loss", "--data", str(data))
        assert unconfirmed.returncode != 0
        assert key in unconfirmed.stdout
        assert not read_status_json(data)["healthy"]

        assert run_command(data, "accept-loss", "--yes")["accepted"]["keys"] == [key]
        wait_until(lambda: "journal_copy_superseded" in service.read_logs())
        assert get_outcome(kms.encrypt, KeyId=key, Plaintext=b"x") == "served"
        create_key(kms)
        wait_until(lambda: read_status_json(data)["healthy"])

        (superseded,) = data.glob("coordinator/journal/*.superseded")
        # The use that the key has recorded since does not stand in the way.
        assert run_command(data, "recover", "--yes", "--from", str(superseded)) == {
            "recovered": 1,
            "remaining": 0,
            "unconfirmed_keys": [],
            "changed": True,
        }
        wait_until(lambda: get_outcome(kms.encrypt, KeyId=key, Plaintext=b"x") == "DisabledException")


def test_a_change_that_only_a_cut_off_primary_had_is_harmless(tmp_path):
    """A commit that waits in vain for the standby is visible on the primary after a restart."""
    data = tmp_path / "data"
    with running_server() as primary, primary.run_standby() as standby:
        url = f"{primary.format_url(primary.create_database())},{standby.directory}"
        primary.query("ALTER SYSTEM SET synchronous_standby_names = 'standby'")
        primary.query("SELECT pg_reload_conf()")
        with running_keystead(data, "--database", url) as service:
            kms = service.create_client(**NO_RETRIES)
            key = create_key(kms)["KeyId"]
            kms.create_alias(AliasName="alias/payroll", TargetKeyId=key)
            kms.encrypt(KeyId=key, Plaintext=b"x")
            wait_for_evidence(data)
            standby.stop("fast")
            with pytest.raises(ClientError):
                kms.disable_key(KeyId=key)
            primary.stop()
            primary.start("fsync=off")

            def has_seen_the_change():
                with suppress(ClientError):
                    return not kms.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]

            wait_until(has_seen_the_change)
            for _ in range(10):  # so that each module sees it
                assert has_seen_the_change()
            primary.stop()
            standby.start("fsync=off")
            standby.promote()

            wait_until(lambda: get_outcome(kms.create_key) == "served")
            wait_for_evidence(data)
            wait_until(lambda: get_outcome(kms.encrypt, KeyId=key, Plaintext=b"x") == "served")
            for _ in range(10):
                kms.encrypt(KeyId=key, Plaintext=b"x")
                assert kms.list_aliases()["Aliases"]
            assert run_command(data, "losses")["changes"] == 0


@pytest.mark.parametrize(
    "ending",
    [
        "failover",
        pytest.param("standby returns", marks=pytest.mark.soak),
        pytest.param("demotion and failover", marks=pytest.mark.soak),
    ],
)
def test_nothing_is_encrypted_under_a_rotation_that_a_failover_can_discard(tmp_path, ending):
    """After a restart, a server shows a rotation that its standby never received, both as primary and as standby."""
    data = tmp_path / "data"
    with running_server() as primary, primary.run_standby() as standby:
        url = f"{primary.format_url(primary.create_database())},{standby.directory}"
        primary.query("ALTER SYSTEM SET synchronous_standby_names = 'standby'")
        primary.query("SELECT pg_reload_conf()")
        with running_keystead(data, "--database", url) as service:
            kms = service.create_client(**NO_RETRIES)
            key, other_key = create_key(kms)["KeyId"], create_key(kms)["KeyId"]

            def encrypt():
                return kms.encrypt(KeyId=key, Plaintext=b"payroll")["CiphertextBlob"]

            def shows_the_rotation():
                with suppress(ClientError):
                    return kms.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"] != first_material

            first_material = kms.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]
            ciphertexts = [encrypt()]
            wait_for_evidence(data)
            standby.stop("fast")
            with pytest.raises(ClientError):
                kms.rotate_key_on_demand(KeyId=key)
            primary.stop()
            if ending == "demotion and failover":
                (primary.data / "standby.signal").touch()
            primary.start("fsync=off")
            wait_until(shows_the_rotation)

            with suppress(ClientError):
                ciphertexts.append(encrypt())
            assert kms.decrypt(CiphertextBlob=ciphertexts[0])["Plaintext"] == b"payroll"
            assert get_outcome(kms.encrypt, KeyId=other_key, Plaintext=b"x") == "served"

            if ending == "standby returns":
                standby.start("fsync=off")
                wait_until(lambda: get_outcome(encrypt) == "served")
                ciphertexts.append(encrypt())
                primary.stop()
            else:
                primary.stop()
                standby.start("fsync=off")
            standby.promote()
            wait_until(lambda: get_outcome(kms.create_key) == "served")
            rotation_count = 1 if ending == "standby returns" else 0  # a discarded rotation stays cached for a second
            wait_until(lambda: len(kms.list_key_rotations(KeyId=key)["Rotations"]) == rotation_count)
            for ciphertext in [*ciphertexts, encrypt()]:
                assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"payroll"


def test_a_restored_backup_starts_an_epoch_in_which_older_evidence_does_not_count(tmp_path):
    data, restored = tmp_path / "data", tmp_path / "restored"
    with running_keystead(data) as service:
        kms = service.create_client()
        create_key(kms)
        wait_for_evidence(data)
        backup = write_copy(data, tmp_path)
        create_key(kms)
        wait_for_evidence(data)
    assert run_keystead_command("restore", *backup, "--data", str(restored)).returncode == 0
    assert not (restored / "coordinator" / "journal").exists()
    shutil.copytree(data / "coordinator" / "journal", restored / "coordinator" / "journal")
    with running_keystead(restored) as service:
        wait_until(lambda: "journal_copy_superseded" in service.read_logs())
        create_key(service.create_client())
        assert run_command(restored, "losses")["changes"] == 0
