"""What applies to keys applies to KMIP objects: events, policies, deletion, shredding, rotation and the journal."""

import json
import shutil
import sqlite3
import time
from contextlib import ExitStack, closing

import pytest

from keystead.core.kmip.constants import Operation, Reason
from keystead.core.protocols.coordination import RotationAction
from keystead.host.config.schema import KmipConfiguration
from keystead.host.config.toml_io import load
from tests import kmip_messages as kmip
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.faults.rollback_evidence import run_command, wait_for_evidence
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    call_extension_operation,
    count_records_under,
    only_sqlite,
    query_repository,
    running_keystead,
)
from tests.postgresql import running_server

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(600)]
CHANGES_PER_SECOND = 5
POLL_INTERVAL_SECONDS = 0.5


def make_name_attribute(text):
    return kmip.make_attribute("Name", text)


def get_failure(client, key):
    """Return the Result Reason of a Get; None if it succeeds."""
    return client.call_for_result_reason(kmip.make_batch_item(Operation.GET, kmip.make_unique_identifier(key)))


def call_extension(service, operation, **members):
    return call_extension_operation(service.endpoint, service.environment, operation, members)


def refresh_port(files, service):
    return files._replace(port=load(service.data / "run" / "kmip.toml", KmipConfiguration).port)


@pytest.fixture(scope="module", params=["sqlite", "postgresql"])
def installation(request, tmp_path_factory):
    """A service with an event reader, on each database in turn."""
    with ExitStack() as stack:
        options = [*KMIP_OPTIONS, "--events", "--request-quota", f"KmipChanges={CHANGES_PER_SECOND}"]
        if request.param == "postgresql":
            server = stack.enter_context(running_server())
            options += ["--database", server.format_url(server.create_database())]
        yield stack.enter_context(running_keystead(tmp_path_factory.mktemp("objects") / "data", *options))


@pytest.fixture(scope="module")
def files(installation, tmp_path_factory):
    added = add_client(installation, "nas", tmp_path_factory.mktemp("nas") / "files")
    wait_until(lambda: can_connect(added))
    return added


def can_connect(files):
    try:
        with KmipClient(files) as client:
            client.locate(make_name_attribute("anything"))
    except OSError:
        return False
    return True


@pytest.fixture
def client(files):
    with KmipClient(files) as connected:
        yield connected


def test_an_ordinary_key_is_invisible_and_an_objects_key_serves_nothing_else(installation, client):
    kms = installation.create_client()
    ordinary, key = (
        kms.create_key()["KeyMetadata"]["KeyId"],
        client.store(kmip.make_create_item(make_name_attribute("only-kmip"))),
    )
    for operation in (Operation.GET, Operation.GET_ATTRIBUTES, Operation.ACTIVATE, Operation.DESTROY):
        assert (
            client.call_for_result_reason(kmip.make_batch_item(operation, kmip.make_unique_identifier(ordinary)))
            == Reason.ITEM_NOT_FOUND
        )
    assert ordinary not in client.locate()
    assert key in client.locate()
    assert kms.describe_key(KeyId=ordinary)["KeyMetadata"]["Enabled"]
    assert get_outcome(kms.encrypt, KeyId=key, Plaintext=b"x") == "InvalidKeyUsageException"
    assert kms.list_aliases()["Aliases"] == []


def test_the_very_next_get_obeys_the_keys_state_and_policy_and_is_an_event(installation, client):
    kms, key = installation.create_client(), client.store(kmip.make_create_item())
    value = client.get(key)
    kms.disable_key(KeyId=key)
    assert get_failure(client, key) == Reason.PERMISSION_DENIED
    kms.enable_key(KeyId=key)
    assert client.get(key) == value
    policy = json.loads(SHREDDABLE_POLICY)
    policy["Statement"].append({"Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*"})
    kms.put_key_policy(KeyId=key, Policy=json.dumps(policy))
    assert get_failure(client, key) == Reason.PERMISSION_DENIED

    def list_gets():
        attributes = [{"AttributeKey": "ResourceName", "AttributeValue": key}]
        events = call_extension(installation, "LookupEvents", LookupAttributes=attributes)["Events"]
        gets = [event for event in events if event["EventName"] == "Keystead.GetKmipObject"]
        return sorted((get["Username"], json.loads(get["CloudTrailEvent"]).get("errorCode", "")) for get in gets)

    expected = [("nas", ""), ("nas", ""), ("nas", "AccessDeniedException"), ("nas", "DisabledException")]
    wait_until(lambda: list_gets() == expected)


def test_destroy_is_undone_with_the_name_only_if_it_is_free(installation, client):
    kms, key = installation.create_client(), client.store(kmip.make_create_item(make_name_attribute("undone")))
    value = client.get(key)
    client.apply(Operation.DESTROY, key)
    assert get_failure(client, key) == Reason.ITEM_NOT_FOUND
    successor = client.store(kmip.make_create_item(make_name_attribute("undone")))
    kms.cancel_key_deletion(KeyId=key)
    kms.enable_key(KeyId=key)
    assert (client.locate(make_name_attribute("undone")), client.get(key)) == ([successor], value)
    client.apply(Operation.DESTROY, successor)
    kms.cancel_key_deletion(KeyId=successor)
    assert client.locate(make_name_attribute("undone")) == [successor]


def test_a_burst_over_the_quota_succeeds(installation, client):
    configured = load(installation.data / "run" / "kmip.toml", KmipConfiguration).request_quotas
    assert configured["KmipChanges"] == CHANGES_PER_SECOND
    results = client.send(*[kmip.make_create_item(item_id=bytes([number])) for number in range(3 * CHANGES_PER_SECOND)])
    assert [result.reason for result in results] == [None] * 3 * CHANGES_PER_SECOND


def test_a_domain_key_rotation_carries_objects_along_and_completes_a_shredding(installation, client):
    operator, kms = DomainOperator(installation), installation.create_client()
    kept, shredded = (client.store(kmip.make_create_item(make_name_attribute(text))) for text in ("kept", "shredded"))
    value = client.get(kept)
    kms.put_key_policy(KeyId=shredded, Policy=SHREDDABLE_POLICY)
    call_extension(installation, "ShredKey", KeyId=shredded)
    assert get_failure(client, shredded) == Reason.ITEM_NOT_FOUND
    assert client.locate(make_name_attribute("shredded")) == []
    operator.set_min_retirement_time(0)
    operator.send_command(RotationAction.BEGIN)
    while (
        operator.read_rotation_status().stage != "retired"
    ):  # takes over a minute, which is longer than wait_for_stage allows
        assert client.get(kept) == value
        time.sleep(POLL_INTERVAL_SECONDS)
    (old,) = operator.read_rotation_status().old
    operator.send_command(RotationAction.WAIVE_BACKUP)
    assert count_records_under(installation.data, old) == 1, "the key token of the shredded key"
    operator.drop(old)
    wait_until(lambda: get_failure(client, kept) is None)
    assert (client.locate(make_name_attribute("kept")), client.get(kept)) == ([kept], value)
    status = call_extension(installation, "DescribeShredding", KeyId=shredded)["ShreddingStatus"]
    assert status == "SHRED_COMPLETE"


@only_sqlite("it replaces the database's file")
def test_the_journal_brings_back_objects_that_the_database_has_lost(tmp_path):
    data, database = tmp_path / "data", tmp_path / "data" / "repository.sqlite"
    with running_keystead(data, *KMIP_OPTIONS) as service:
        files = add_client(service, "nas", tmp_path / "nas")
        wait_until(lambda: can_connect(files))
        with KmipClient(files) as client:
            destroyed = client.store(kmip.make_create_item(make_name_attribute("volume")))
            with closing(sqlite3.connect(database)) as live, closing(sqlite3.connect(tmp_path / "snapshot")) as copy:
                live.backup(copy)
            client.apply(Operation.DESTROY, destroyed)
            successor = client.store(kmip.make_create_item(make_name_attribute("volume")))
            pair = kmip.read_identifiers(client.call(kmip.make_create_key_pair_item()))
            value = client.get(successor)
        wait_for_evidence(data)
    for file in data.glob("repository.sqlite*"):
        file.unlink()
    shutil.copy(tmp_path / "snapshot", database)

    with running_keystead(data, *KMIP_OPTIONS) as service, KmipClient(refresh_port(files, service)) as client:
        wait_until(lambda: query_repository(data, "SELECT 1 FROM lost_changes"))
        assert get_failure(client, destroyed) == Reason.GENERAL_FAILURE
        assert run_command(data, "recover", "--yes")["remaining"] == 0
        assert (client.locate(make_name_attribute("volume")), client.get(successor)) == ([successor], value)
        assert len(client.locate()) == 3
        assert set(pair) <= set(client.locate())
        assert get_failure(client, destroyed) == Reason.ITEM_NOT_FOUND
