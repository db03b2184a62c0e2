"""Access keys and roles report their last use, after restarts and on all hosts."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.core.identities.last_used import LAST_USED_RESOLUTION_MS, LastUse, LastUseTracker
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.host.system import HostDisk
from keystead.persistence.engines import engine
from keystead.persistence.stores.shared_last_uses import read_credential_usage_times, replace_credential_usage_times
from keystead.services.authentication.last_use_store import FILE_NAME, LastUsedTimeSynchronizer
from tests.simulators.identity_clients import ACCOUNT, REGION, IdentityClients
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.authenticators import (
    FRONT_END,
    make_authenticator,
    make_proof_keys,
    make_signed_request,
)
from tests.unit.services.authentication.storage_authentication import Service

USER = Identity(f"arn:aws:iam::{ACCOUNT}:user/ada", "AIDAADA", keys=(LongTermKey("ONE", b""), LongTermKey("TWO", b"")))


def test_iam_reports_the_use_of_an_access_key_even_if_the_request_was_denied() -> None:
    clients = IdentityClients()
    user, root = clients.create_user_with_client("ada"), clients.make_client("iam")
    (key,) = root.list_access_keys(UserName="ada")["AccessKeyMetadata"]
    unused = root.get_access_key_last_used(AccessKeyId=key["AccessKeyId"])["AccessKeyLastUsed"]
    assert unused == {"ServiceName": "N/A", "Region": "N/A"}
    with pytest.raises(user.exceptions.ClientError, match="SignatureDoesNotMatch"):
        clients.make_client("iam", (key["AccessKeyId"], "wrong")).list_users()
    assert root.get_access_key_last_used(AccessKeyId=key["AccessKeyId"])["AccessKeyLastUsed"] == unused
    with pytest.raises(user.exceptions.ClientError, match="AccessDenied"):
        user.list_users()
    used = root.get_access_key_last_used(AccessKeyId=key["AccessKeyId"])["AccessKeyLastUsed"]
    assert (used["ServiceName"], used["Region"], used["LastUsedDate"] >= key["CreateDate"]) == ("iam", REGION, True)


def test_iam_reports_the_use_of_a_role() -> None:
    clients = IdentityClients()
    root = clients.make_client("iam")
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}}
    arn = root.create_role(RoleName="batch", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
    assert root.get_role(RoleName="batch")["Role"]["RoleLastUsed"] == {}
    clients.make_client("sts", clients.make_session_credentials(arn, name="nightly")).get_caller_identity()
    assert root.get_role(RoleName="batch")["Role"]["RoleLastUsed"].keys() == {"LastUsedDate", "Region"}


def test_requests_for_keys_count() -> None:
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials)
    authenticator.authenticate(request, FRONT_END, make_proof_keys(), now)
    use = authenticator.last_uses.uses[credentials.access_key]
    assert (use.time, use.service) == (now, "kms")


def test_requests_for_objects_count() -> None:
    service = Service()
    user = service.create_user("reader")
    service.expect_denied("GET", "/bucket/key", user)
    assert service.authorizer._last_uses.uses[user.access_key] == LastUse(service.now, "s3", "us-east-1")  # noqa: SLF001


def test_a_use_is_recorded_once_an_hour() -> None:
    tracker = LastUseTracker()
    times = []
    for now in (
        DEFAULT_TIME_MS,
        DEFAULT_TIME_MS + LAST_USED_RESOLUTION_MS - 1,
        DEFAULT_TIME_MS + LAST_USED_RESOLUTION_MS,
    ):
        tracker.record("ONE", None, "kms", REGION, now)
        times.append(tracker.uses["ONE"].time)
    assert times == [DEFAULT_TIME_MS, DEFAULT_TIME_MS, DEFAULT_TIME_MS + LAST_USED_RESOLUTION_MS]


class Process:
    """A process of an authentication service, on the host with this directory."""

    def __init__(self, directory: Path) -> None:
        self.tracker, self.identities, self.problems = LastUseTracker(), (USER,), []
        self.store = LastUsedTimeSynchronizer(
            self.tracker,
            lambda: self.identities,
            lambda: HostDisk(directory),
            self.problems.append,
            SimpleNamespace(now=lambda: DEFAULT_TIME_MS),
        )

    def use(self, key: str, now: int = DEFAULT_TIME_MS) -> Process:
        """Record a use."""
        self.tracker.record(key, None, "kms", REGION, now)
        return self

    def synchronize_file(self) -> dict[str, int]:
        """Merge with the file, and return the known times."""
        asyncio.run(self.store.synchronize_file())
        return {key: use.time for key, use in self.tracker.uses.items()}


def test_uses_of_all_processes_survive_a_restart_until_their_key_is_deleted(tmp_path: Path) -> None:
    Process(tmp_path).use("ONE", DEFAULT_TIME_MS + 1).synchronize_file()
    Process(tmp_path).use("ONE").use("TWO").synchronize_file()
    restarted = Process(tmp_path)
    assert restarted.synchronize_file() == {"ONE": DEFAULT_TIME_MS + 1, "TWO": DEFAULT_TIME_MS}
    restarted.identities = ()
    assert restarted.synchronize_file() == Process(tmp_path).synchronize_file() == {}


def test_a_damaged_file_is_reported_and_replaced(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_bytes(b"damaged")
    process = Process(tmp_path).use("ONE")
    process.synchronize_file()
    assert (len(process.problems), Process(tmp_path).synchronize_file()) == (1, {"ONE": DEFAULT_TIME_MS})


def test_hosts_share_uses_and_repair_a_database_that_lost_them(tmp_path: Path) -> None:
    first, second, third = (Process(tmp_path / name) for name in "abc")

    async def share() -> None:
        repository = str(tmp_path / "keys.sqlite")
        await engine.upgrade(repository)
        async with engine.open_database_context(repository) as database:
            for process in (first.use("ONE"), second.use("TWO"), first):
                await process.store.synchronize_database(database)
            assert first.tracker.uses.keys() == second.tracker.uses.keys() == {"ONE", "TWO"}
            generation, content = await read_credential_usage_times(database)
            await replace_credential_usage_times(database, generation - 1, b"from a host that was overtaken")
            assert await read_credential_usage_times(database) == (generation, content)
            await replace_credential_usage_times(database, generation, b"damaged")
            for process in (first, third):
                await process.store.synchronize_database(database)

    asyncio.run(share())
    assert (third.tracker.uses, len(first.problems)) == (second.tracker.uses, 1)


def test_a_use_replaces_one_from_a_clock_that_was_ahead(tmp_path: Path) -> None:
    process = Process(tmp_path).use("ONE", DEFAULT_TIME_MS + 100 * LAST_USED_RESOLUTION_MS)
    process.synchronize_file()
    assert process.use("ONE").synchronize_file() == Process(tmp_path).synchronize_file() == {"ONE": DEFAULT_TIME_MS}
