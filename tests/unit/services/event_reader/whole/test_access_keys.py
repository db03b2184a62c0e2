"""Events name the caller's access key, only to its own account, and the parameters of changes."""

import json
import sqlite3
from contextlib import closing

import pytest

from keystead.core.audit import blocks
from keystead.identifiers import key_arn, root_arn
from keystead.services.security_module.requests import audit_trail
from tests.simulators.event_lookup import ACCOUNT, SECOND_ACCOUNT, EventLookupHost
from tests.simulators.identity_trail import read_audit_trail
from tests.simulators.modules import REGION

LEAKED, OTHER = "AKIA" + "L" * 16, "AKIA" + "O" * 16
BY_ACCESS_KEY = {"LookupAttributes": [{"AttributeKey": "AccessKeyId", "AttributeValue": LEAKED}]}


@pytest.fixture
def host(tmp_path):
    return EventLookupHost(tmp_path)


def call(host, action, members, *keys, context=None):
    host.domain.clock.time += 1000
    front_end = host.front_ends[0]
    records = [front_end.records[key] for key in keys]
    return front_end.call_successfully(action, members, *records, context=context or {"access-key": LEAKED})


def restart_modules(host):
    for module in host.hosts.values():
        module.level = None
        module.start()
    host.front_ends = host.make_front_ends()


def read_contexts(host):
    return [entry.standing.context for entry in read_audit_trail(host.hosts["module-1"].log)[1]]


def test_a_lookup_tells_two_access_keys_of_one_user_apart(host):
    call(host, "CreateKey", {"Description": "mine"})
    call(host, "ListKeys", {}, context={"access-key": OTHER})
    response = host.look_up(**BY_ACCESS_KEY)
    (event,) = response["Events"]
    details = json.loads(event["CloudTrailEvent"])
    assert event["AccessKeyId"] == details["userIdentity"]["accessKeyId"] == LEAKED
    assert details["requestParameters"] == {"description": "mine"}
    assert "CompleteSince" not in response


def test_the_owner_of_a_key_sees_the_grantee_but_not_another_accounts_access_key(host):
    allow = {"Effect": "Allow", "Principal": {"AWS": [ACCOUNT, SECOND_ACCOUNT]}, "Action": "kms:*", "Resource": "*"}
    key = host.create_key(SECOND_ACCOUNT, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    grant = {"GranteePrincipal": root_arn(ACCOUNT), "Operations": ["Decrypt"]}
    call(host, "CreateGrant", {"KeyId": key_arn(REGION, SECOND_ACCOUNT, key), **grant}, key)
    seen = json.dumps(host.look_up(SECOND_ACCOUNT))
    assert "granteePrincipal" in seen
    assert LEAKED not in seen
    assert host.list_event_names(SECOND_ACCOUNT, **BY_ACCESS_KEY) == []
    assert host.list_event_names(**BY_ACCESS_KEY) == ["CreateGrant"]


def test_the_owner_of_a_role_does_not_see_the_access_key_that_assumed_it(host):
    call(host, "ListKeys", {}, context={"access-key": "ASIA" + "S" * 16, "origin-access-key": LEAKED})
    assert LEAKED not in json.dumps(host.look_up())
    assert host.list_event_names(**BY_ACCESS_KEY) == []


def test_an_upgraded_installation_says_since_when_events_name_access_keys(host):
    with pytest.MonkeyPatch.context() as earlier:  # records without access keys and parameters
        earlier.setattr(blocks, "ACCESS_KEY_CONTEXT_KEYS", ())
        earlier.setattr(audit_trail, "encode_parameters", lambda _request: "")
        earlier.setattr(audit_trail, "encode_results", lambda _body: "")
        call(host, "CreateKey", {"Description": "old"})
    assert read_contexts(host) == [{}]
    upgraded = host.domain.clock.time
    call(host, "ListKeys", {})
    assert host.list_event_names(**BY_ACCESS_KEY) == ["ListKeys"]
    assert host.look_up(**BY_ACCESS_KEY)["CompleteSince"] == (upgraded + 1) / 1000
    assert "CompleteSince" not in host.look_up()


def test_events_that_an_older_reader_indexed_are_reported_as_a_gap(host):
    host.look_up()
    indexed = host.domain.clock.time
    host.index.close()
    with closing(sqlite3.connect(host.folder / "events.sqlite")) as database:
        database.execute("DROP TABLE access_key_coverage")
    host.start_reader()
    call(host, "ListKeys", {})
    assert host.look_up(**BY_ACCESS_KEY)["CompleteSince"] == (indexed + 1) / 1000


def test_a_restarted_module_records_access_keys_before_it_knows_the_level(host):
    restart_modules(host)
    call(host, "ListKeys", {})
    assert read_contexts(host) == [{"access-key": LEAKED}]


def test_changes_in_one_frame_keep_their_own_parameters_also_in_corrections_after_a_restart(host):
    front_end = host.front_ends[0]
    front_end.submit(*[front_end.make_work_item("CreateKey", b'{"Description":"%d"}' % number) for number in (1, 2)])
    restart_modules(host)
    host.hosts["module-1"].module.executor.unconfirmed_changes.settle(host.domain.clock.time)
    assert [json.loads(context["parameters"])["description"] for context in read_contexts(host)] == ["1", "2"] * 2


def test_a_proof_cannot_supply_parameters(host):
    call(host, "ListKeys", {}, context={"parameters": '{"forged":true}'})
    assert read_contexts(host) == [{}]
