"""Commands on several hosts change the shared register: what they acknowledge is in the database, or nowhere."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path
from shutil import copytree

import pytest

from keystead.bootstrap.identity_trail import open_authentication_audit_trail
from keystead.bootstrap.runtime.process import ENABLE_FAILPOINTS_VARIABLE, FAILPOINT_VARIABLE
from keystead.core.failpoints import DurableWriteKind, FailpointPosition
from keystead.core.identities.principals import Identity, put_identity, remove_identity
from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import ConflictError, UnknownSealingKey
from keystead.host.system import HostDisk
from keystead.identifiers import AccountId
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.sealed_file import list_key_file_names
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME, fetch_encrypted_file
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.audit_trail import ChangeRecorder
from keystead.services.authentication.changes import lock_to_restore_old_version
from tests.simulators.identity_trail import AUDIT_EVENT, KEY, change_identity_store, read_host_audit_trail
from tests.simulators.simulated_host import DEFAULT_TIME_MS

ACCOUNT = AccountId("111122223333")


def put(credentials, name):
    """Register a user."""
    arn = f"arn:aws:iam::{ACCOUNT}:user/{name}"
    credentials.replace_identities(put_identity(credentials.identities, Identity(arn, credentials.generate_id("AIDA"))))


def list_user_names(folder: Path, repository: str):
    """Return the users that a command on this host finds."""
    with change_identity_store(folder, repository) as credentials:
        return [identity.name[2] for identity in credentials.identities[1:]]


@pytest.fixture
def hosts(repository, tmp_path):
    """Return the folders of two hosts that share a register."""
    first, second = tmp_path / "first", tmp_path / "second"
    with change_identity_store(first, repository) as credentials:
        credentials.create_root_user(ACCOUNT)
    copytree(first, second)
    return first, second


def test_a_command_sees_changes_made_on_other_hosts(repository, hosts):
    """One after the other."""
    for number in range(4):
        with change_identity_store(hosts[number % 2], repository) as credentials:
            put(credentials, f"user-{number}")
    assert (
        list_user_names(hosts[0], repository)
        == list_user_names(hosts[1], repository)
        == [f"user-{number}" for number in range(4)]
    )


def test_of_two_changes_at_the_same_time_one_is_refused(repository, hosts):
    """It has changed nothing, on its own host either."""
    first, second = hosts
    with change_identity_store(first, repository) as slow:
        with change_identity_store(second, repository) as fast:
            put(fast, "ada")
        with pytest.raises(ConflictError):
            put(slow, "ben")
        with pytest.raises(ConflictError):
            slow.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    assert list_user_names(first, repository) == list_user_names(second, repository) == ["ada"]


def test_an_identity_store_whose_key_is_lost_can_be_replaced(repository, hosts):
    """The host that replaced the keys is gone, and nobody else got them."""
    lost, left = hosts
    with change_identity_store(lost, repository) as credentials:
        put(credentials, "ada")
        credentials.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    with pytest.raises(UnknownSealingKey):
        list_user_names(left, repository)
    with (
        open_authentication_audit_trail(left, KEY) as trail,
        lock_to_restore_old_version(
            HostDisk(left), SystemRandomness(), repository, ChangeRecorder(trail, AUDIT_EVENT)
        ) as (
            credentials,
            known,
        ),
    ):
        credentials.restore_old_version(credentials.current, known, DEFAULT_TIME_MS)
    assert list_user_names(left, repository) == []
    with pytest.raises(UnknownSealingKey):  # it is newer than what the lost host had
        list_user_names(lost, repository)


PROGRAM = """
import os, sys
from pathlib import Path
from keystead.bootstrap.runtime.process import arm_failpoints
from keystead.core.identities.store import SealingKeyPurpose
from tests.simulators.identity_trail import change_identity_store
with change_identity_store(Path(sys.argv[1]), sys.argv[2]) as credentials:
    arm_failpoints(os.environ)
    credentials.replace_keys(SealingKeyPurpose, 1)
"""


STEPS = (
    *[f"{DurableWriteKind.FILE_REPLACEMENT}:kill:{nth}" for nth in (1, 2)],
    f"{DurableWriteKind.AUDIT}:kill",
    f"{DurableWriteKind.REGISTER}:kill",
    f"{DurableWriteKind.FILE_REMOVAL}:kill",
)
"""New key, register in the file; event in the trail; register in the database; former key."""


@pytest.mark.slow
def test_a_kill_at_any_step_of_a_replacement_loses_nothing(repository, hosts):
    """The next command finds the register, under one key, and the same one as in the database."""
    first = hosts[0]
    with change_identity_store(first, repository) as credentials:
        put(credentials, "ada")
    for point in (f"{side}-{step}" for step in STEPS for side in FailpointPosition):
        environment = os.environ | {ENABLE_FAILPOINTS_VARIABLE: "1", FAILPOINT_VARIABLE: point}
        command = [sys.executable, "-c", PROGRAM, first, repository]
        ended = subprocess.run(command, env=environment, capture_output=True, check=False)
        assert ended.returncode == -signal.SIGKILL, ended.stderr
        assert list_user_names(first, repository) == ["ada"]
        assert (
            len([key for name in list_key_file_names(IDENTITY_STORE_NAME) if (key := HostDisk(first).read(name))]) == 1
        ), point
        sealed = HostDisk(first).read("credentials.sealed")
        assert asyncio.run(read_store_from_database(repository)) == sealed
        reader, entries = read_host_audit_trail(first)
        assert not reader.trailing_bytes or reader.is_torn
        digests = [entry.use.contexts[0]["sha256"] for entry in entries]
        assert sha256(sealed or b"").hex() in digests, point


async def read_store_from_database(repository):
    """Return the register in the database."""
    async with open_database_context(repository) as database:
        return await fetch_encrypted_file(database, IDENTITY_STORE_NAME)


@pytest.mark.slow
def test_a_command_merges_a_fork_before_it_changes_anything(repository, hosts):
    """The trail has the merge."""
    first, second = hosts
    with change_identity_store(first, repository) as credentials:
        put(credentials, "ada")
    assert list_user_names(second, repository) == ["ada"]
    with change_identity_store(first, repository) as credentials:
        credentials.replace_identities(remove_identity(credentials.identities, "user/ada"))
    asyncio.run(lose_identity_store(repository))
    for name in ("ben", "cyd"):
        with change_identity_store(second, repository) as credentials:
            put(credentials, name)
    assert list_user_names(first, repository) == list_user_names(second, repository) == ["ben", "cyd"]
    assert read_host_audit_trail(first)[1][-1].standing.action == "keystead:merge-register"


async def lose_identity_store(repository):
    async with open_database_context(repository) as database:
        await database.write(lambda transaction: transaction.execute("DELETE FROM registers"))
