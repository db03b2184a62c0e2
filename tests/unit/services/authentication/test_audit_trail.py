"""What is acknowledged is in the trail of the authentication service; what cannot be written down does not happen."""

import asyncio
import json
from typing import Any
from uuid import UUID

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.core.audit import writing
from keystead.core.audit.reading import AuditEntry
from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import NotWrittenDown
from keystead.primitives.digest import sha256
from keystead.services.authentication.audit_trail import AuditEventQueue, ChangeRecorder
from keystead.services.authentication.changes import lock_for_change
from tests.simulators.identity_clients import ACCOUNT, IdentityClients
from tests.simulators.identity_trail import AUDIT_EVENT, make_memory_trail, read_audit_trail
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryLog, SeededRandomness
from tests.unit.services.thread_results import defer_thread_results

IAM = f"arn:aws:iam::{ACCOUNT}:"
SIGN_POLICY = {"Statement": {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}}


@pytest.fixture
def clients() -> IdentityClients:
    """Return a service with a root user."""
    return IdentityClients()


def read_entries(clients: IdentityClients) -> list[AuditEntry]:
    """Return what the trail has, all of it signed."""
    reader, found = read_audit_trail(clients.log)
    assert reader.signed == reader.uses == len(found)
    return found


def get_http_status(error: pytest.ExceptionInfo[ClientError]) -> int:
    """Return the HTTP status of an error."""
    return int(error.value.response["ResponseMetadata"]["HTTPStatusCode"])


def test_a_change_is_recorded_with_its_caller_and_target(clients: IdentityClients) -> None:
    """Each use has the request id that the client gets, and the digest of the register that came of it."""
    root = clients.make_client("iam")
    answer = root.create_user(UserName="bob", Path="/ci/")
    root.update_user(UserName="bob", NewUserName="ben")
    made, moved = read_entries(clients)
    assert UUID(bytes=made.use.id) == UUID(answer["ResponseMetadata"]["RequestId"])
    assert (made.standing.principal, made.standing.action) == (f"{IAM}root", "iam:CreateUser")
    assert made.standing.context["aws:sourceip"] == "192.0.2.7"
    assert made.keys == ("register", f"{IAM}user/ci/bob")
    assert made.use.contexts[1]["change"] == "created"
    assert moved.use.contexts[1] == {"change": "ARN", "formerArn": f"{IAM}user/ci/bob"}
    assert moved.use.contexts[0]["sha256"] == sha256(clients.disk.read("credentials.sealed") or b"").hex()


def test_the_audit_trail_contains_no_secrets_or_policies(clients: IdentityClients) -> None:
    """Only the ids of access keys, and the names of what was changed."""
    root = clients.make_client("iam")
    root.create_user(UserName="bob")
    key = root.create_access_key(UserName="bob")["AccessKey"]
    root.put_user_policy(UserName="bob", PolicyName="sign", PolicyDocument=json.dumps(SIGN_POLICY))
    root.update_access_key(UserName="bob", AccessKeyId=key["AccessKeyId"], Status="Inactive")
    _, with_key, with_policy, without_key = read_entries(clients)
    assert with_key.use.contexts[1] == {"accessKeys": f"{key['AccessKeyId']} created"}
    assert with_policy.use.contexts[1] == {"policies": "sign created"}
    assert without_key.use.contexts[1] == {"accessKeys": f"{key['AccessKeyId']} deactivated"}
    whole = b"".join(clients.log.files.values())
    assert key["SecretAccessKey"].encode() not in whole
    assert b"kms:Sign" not in whole


def test_sessions_and_denials_are_recorded_but_reads_are_not(clients: IdentityClients) -> None:
    """Whoever is refused has tried something. Strangers leave no trace, because they could fill the disk."""
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}}
    clients.make_client("iam").create_role(RoleName="app", AssumeRolePolicyDocument=json.dumps(trust))
    eve = clients.create_user_with_client("eve", {"Statement": {"Effect": "Allow", "Action": "sts:*", "Resource": "*"}})
    before = len(read_entries(clients))
    with pytest.raises(ClientError):
        eve.create_access_key(UserName="root")
    key = clients.make_client("iam").list_access_keys(UserName="eve")["AccessKeyMetadata"][0]["AccessKeyId"]
    secret = next(one.secret.decode() for user in clients.credentials.identities for one in user.keys if one.id == key)
    sts = clients.make_client("sts", (key, secret))
    session = sts.assume_role(RoleArn=f"{IAM}role/app", RoleSessionName="web")["Credentials"]
    with pytest.raises(ClientError):
        clients.make_client("sts", (key, "wrong")).get_caller_identity()
    with pytest.raises(ClientError, match="NoSuchEntity"):
        clients.make_client("iam").get_user(UserName="nobody")
    refused, taken = read_entries(clients)[before:]
    assert (refused.use.code, refused.keys) == ("AccessDenied", (f"{IAM}user/root",))
    assert (taken.standing.action, taken.standing.principal, taken.keys) == (
        "sts:AssumeRole",
        f"{IAM}user/eve",
        (f"{IAM}role/app",),
    )
    assert taken.use.contexts[0]["accessKeyId"] == session["AccessKeyId"]


def test_a_session_of_a_user_is_recorded_with_its_access_key(clients: IdentityClients) -> None:
    clients.make_client("iam").create_user(UserName="eve")
    key = clients.make_client("iam").create_access_key(UserName="eve")["AccessKey"]
    session = clients.make_client("sts", (key["AccessKeyId"], key["SecretAccessKey"])).get_session_token()[
        "Credentials"
    ]
    event = read_entries(clients)[-1]
    assert (event.standing.action, event.keys) == ("sts:GetSessionToken", (f"{IAM}user/eve",))
    details = event.use.contexts[0]
    assert (details["accessKeyId"], details["origin"]) == (session["AccessKeyId"], key["AccessKeyId"])


def test_nothing_is_changed_without_space_for_the_audit_trail(clients: IdentityClients) -> None:
    """Neither a user nor a session is made. Reading goes on, and the rest as soon as there is room."""
    root = clients.make_client("iam")
    root.create_user(UserName="bob")
    clients.log.is_broken = True
    before = clients.disk.read("credentials.sealed")
    with pytest.raises(ClientError) as caught:
        root.create_user(UserName="ben")
    assert (get_http_status(caught), clients.disk.read("credentials.sealed")) == (503, before)
    assert root.get_user(UserName="bob")["User"]["UserName"] == "bob"
    clients.log.is_broken = False
    root.create_user(UserName="ben")
    *_, attempt, change = read_entries(clients)  # what a failing disk took may be there, but no register came of it
    digest = sha256(clients.disk.read("credentials.sealed") or b"").hex()
    assert [one.use.contexts[0]["sha256"] == digest for one in (attempt, change)] == [False, True]


def test_nothing_is_appended_to_a_tampered_audit_trail(clients: IdentityClients) -> None:
    """It is evidence. Later events go to a new file."""
    root = clients.make_client("iam")
    root.create_user(UserName="bob")
    clients.log.files[1][200] ^= 1
    evidence, trail = clients.log.read(1), make_memory_trail(clients.log)
    trail.record(AUDIT_EVENT)
    assert (clients.log.read(1), trail.count_unacknowledged_breaks()) == (evidence, 1)


def test_a_failed_write_is_reported_until_the_disk_works_again() -> None:
    log = MemoryLog()
    trail = make_memory_trail(log)
    trail.record(AUDIT_EVENT)
    log.is_broken = True
    with pytest.raises(NotWrittenDown):
        trail.record(AUDIT_EVENT)
    trail.count_unacknowledged_breaks()
    assert trail.has_inspection_failed
    log.is_broken = False
    assert trail.count_unacknowledged_breaks() == 0
    assert not trail.has_inspection_failed


def test_the_service_and_commands_write_one_trail() -> None:
    """One after the other. Each goes on where the other one ended."""
    log = MemoryLog()
    service, command = make_memory_trail(log), make_memory_trail(log)
    for trail in (service, command, command, service, command, service, service):
        trail.record(AUDIT_EVENT)
    reader, found = read_audit_trail(log)
    assert (reader.signed, len(found), reader.part) == (7, 7, 1)


def test_the_audit_trail_survives_a_crash_during_a_write(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next one goes on after the last whole block, in another part. Large parts end, too."""
    log = MemoryLog()
    service, command = make_memory_trail(log), make_memory_trail(log)
    service.record(AUDIT_EVENT)
    command.record(AUDIT_EVENT)
    log.files[1] += log.files[1][200:300]  # as if it were killed in the middle of a block
    service.record(AUDIT_EVENT)
    command.record(AUDIT_EVENT)
    reader, found = read_audit_trail(log)
    assert (reader.signed, len(found), reader.part) == (4, 4, 2)
    monkeypatch.setattr(writing, "MAX_MULTI_PROCESS_FILE_BYTES", 1)
    service.record(AUDIT_EVENT)
    assert read_audit_trail(log)[0].part == 3


class CountingLog(MemoryLog):
    """Counts how often something is made durable."""

    appended = 0

    def append(self, content: bytes) -> None:
        """Count, and append."""
        self.appended += 1
        super().append(content)


def test_concurrent_audit_events_are_written_together(monkeypatch) -> None:
    """And if that fails, each one knows."""
    defer_thread_results(monkeypatch)
    log = CountingLog()
    queue = AuditEventQueue(make_memory_trail(log))

    async def record(count: int) -> list[Any]:
        acts = [queue.record(replace(AUDIT_EVENT, id=bytes((number,) * 16))) for number in range(count)]
        return await asyncio.gather(*acts, return_exceptions=True)

    async def script() -> None:
        assert await record(20) == [None] * 20
        _, found = read_audit_trail(log)
        assert len({entry.use.id for entry in found}) == len(found) == 20
        assert log.appended <= 4  # the first alone, then all others, each time with a signature
        log.is_broken = True
        assert {type(outcome) for outcome in await record(3)} == {NotWrittenDown}

    asyncio.run(script())


def test_the_identity_store_records_the_position_of_the_audit_trail(clients: IdentityClients) -> None:
    """So a trail that was cut off shows, even on another host. A command's changes of keys are in it too."""
    trail, dice = make_memory_trail(clients.log), SeededRandomness(1, "command")
    for _ in range(2):
        with lock_for_change(clients.disk, dice, "", ChangeRecorder(trail, AUDIT_EVENT)) as credentials:
            credentials.replace_keys([SealingKeyPurpose.SESSIONS], DEFAULT_TIME_MS)
    (end,) = clients.credentials.current.trail
    reader, found = read_audit_trail(clients.log)
    assert (end.operator, end.events, len(found)) == (trail.operator, 1, 2)
    assert end.digest != reader.digest
    assert found[0].use.contexts[0]["change"] == "keys of sessions"
