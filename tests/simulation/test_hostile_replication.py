"""Whoever carries replication messages gains nothing by altering, delaying, repeating or redirecting them."""

import asyncio
import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import RemoveMember
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.messages import (
    ApplyReplication,
    ApplyReplicationResponse,
    ErrorResponse,
    Response,
    WriteReplication,
)
from keystead.core.protocols.module_session.work import WorkItem
from keystead.core.protocols.proof import PROOF_LIFETIME_MS
from keystead.core.replication import message as replication_messages
from keystead.identifiers import KeyId, Region
from keystead.primitives.secret import Secret
from tests.simulation.test_related_keys import ALL, SECRET, decrypts, encrypted, materials
from tests.simulators.modules import ACCOUNT
from tests.simulators.regions import FAR, NEAR, THIRD, Regions

FAILED = "KMSInternalException"


def record(regions: Regions, region: Region, key: str) -> KeyRecord:
    """Return a key's stored record."""
    found = asyncio.run(regions.of[region].repository.get_record(KeyId(key)))
    assert found is not None
    return found


def apply_message(regions: Regions, region: Region, key: str, replication_message: bytes) -> Response:
    """Apply a replication message to a key in a region."""
    return regions.of[region].domain.hosts[0].call(ApplyReplication(replication_message, record(regions, region, key)))


def refusals(regions: Regions, region: Region) -> set[str]:
    """Return the kinds of refusals that the region's modules logged."""
    return {
        event["kind"] for host in regions.of[region].domain.hosts for event in host.event_log.events("items refused")
    }


def earlier(regions: Regions, key: str, **members: str) -> bytes:
    """Return the message of an earlier request to replicate the key that never reached the other region."""
    asked = {"KeyId": key, "ReplicaRegion": FAR} | members
    regions.of[Region(asked["ReplicaRegion"])].down = True
    assert regions.call(NEAR, "ReplicateKey", **asked).status == 500
    regions.of[Region(asked["ReplicaRegion"])].down = False
    return regions.of[NEAR].written[-1]


def _of_another_key(regions: Regions, key: str) -> bytes:
    return earlier(regions, regions.replicated())


def _of_another_request(regions: Regions, key: str) -> bytes:
    return earlier(regions, key, Description="another request")


def _of_another_caller(regions: Regions, key: str) -> bytes:
    caller, regions.principal = regions.principal, f"arn:aws:iam::{ACCOUNT}:user/other"
    policy = json.loads(regions.done_as(caller, NEAR, "GetKeyPolicy", KeyId=key)["Policy"])
    policy["Statement"].append(policy["Statement"][0] | {"Principal": {"AWS": regions.principal}})
    regions.done_as(caller, NEAR, "PutKeyPolicy", KeyId=key, Policy=json.dumps(policy))
    replication_message = earlier(regions, key)
    regions.principal = caller
    return replication_message


def _past_its_expiry(regions: Regions, key: str) -> bytes:
    replication_message = earlier(regions, key)
    regions.wait(PROOF_LIFETIME_MS)
    return replication_message


def _for_another_region(regions: Regions, key: str) -> bytes:
    return earlier(regions, key, ReplicaRegion=THIRD)


def _with_other_material(regions: Regions, key: str) -> bytes:
    mine, other = (
        replication_messages.MESSAGE_CODEC.decode(earlier(regions, one)) for one in (key, regions.replicated())
    )
    return replication_messages.MESSAGE_CODEC.encode(replace(mine, packages=other.packages))


def _saying_something_else(regions: Regions, key: str) -> bytes:
    replication_message = replication_messages.MESSAGE_CODEC.decode(earlier(regions, key))
    contents = replication_messages.MESSAGE_CONTENTS_CODEC.decode(replication_message.contents)
    changed = replication_messages.MESSAGE_CONTENTS_CODEC.encode(
        replace(contents, shared=replace(contents.shared, usage="SIGN_VERIFY"))
    )
    return replication_messages.MESSAGE_CODEC.encode(replace(replication_message, contents=changed))


def _none(_regions: Regions, _key: str) -> bytes:
    return b""


def _of_a_stranger(regions: Regions, key: str) -> bytes:
    """Another domain claims to be the near region's; the far modules' configuration pins a different one."""
    strangers = Regions(seed=10)
    return earlier(strangers, strangers.replicated())


FORGERIES: dict[str, tuple[Callable[[Regions, str], bytes], str]] = {
    "a message about another key": (_of_another_key, "RecordError"),
    "a message for another request": (_of_another_request, "RecordError"),
    "a message for another caller": (_of_another_caller, "RecordError"),
    "a message past its expiry": (_past_its_expiry, "RecordError"),
    "a message for another region": (_for_another_region, "WrongDomain"),
    "a message with another's material": (_with_other_material, "SignatureError"),
    "a message that was changed": (_saying_something_else, "SignatureError"),
    "a message of a domain that is not pinned": (_of_a_stranger, "WrongDomain"),
    "no message": (_none, "FormatError"),
}


@pytest.mark.parametrize("forgery", FORGERIES)
def test_a_message_for_another_request_creates_no_replica(forgery: str) -> None:
    """The receiving module refuses it, and no key is created."""
    forged, kind = FORGERIES[forgery]
    regions = Regions(ALL)
    key = regions.replicated()
    replication_message = forged(regions, key)
    regions.of[FAR].tamper = lambda item: replace(item, replication_message=replication_message)
    assert regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR).error == FAILED
    assert kind in refusals(regions, FAR)
    assert not regions.of[FAR].has(key)


def _changed(material: Secret) -> list[Secret]:
    material.view[700] ^= 1  # the public key is the same
    return [material]


NO_MATERIAL: dict[str, tuple[dict[str, str], Callable[[Secret], list[Secret]]]] = {
    "a private key that is none": ({"KeySpec": "RSA_2048", "KeyUsage": "SIGN_VERIFY"}, _changed),
    "material of the wrong size": ({}, lambda _: [Secret.zeros(31)]),
    "more than there are versions": ({}, lambda material: [material, material]),
}


@pytest.mark.parametrize(("members", "forge"), NO_MATERIAL.values(), ids=NO_MATERIAL)
def test_invalid_material_from_another_domain_is_refused(
    members: dict[str, str], forge: Callable[[Secret], list[Secret]]
) -> None:
    """The sending module may be compromised, so its material is validated like an import by a customer."""
    regions = Regions()
    key = regions.replicated(**members)
    replication_message, near = (
        replication_messages.MESSAGE_CODEC.decode(earlier(regions, key)),
        regions.of[NEAR].domain.hosts[0].module,
    )
    with near.vault.decrypt_material(regions.of[NEAR].opened(key), 1) as material:
        contents = replication_messages.MESSAGE_CONTENTS_CODEC.decode(replication_message.contents)
        to = regions.of[FAR].domain.state.members
        forged = replication_messages.sign_message(contents, forge(material), to, near.identity.signing)

    def hostile(item: WorkItem) -> WorkItem:
        asked = replication_messages.MESSAGE_CONTENTS_CODEC.decode(
            replication_messages.MESSAGE_CODEC.decode(item.replication_message).contents
        )
        assert asked.request == contents.request
        return replace(item, replication_message=forged)

    regions.of[FAR].tamper = hostile
    assert regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR).error == FAILED
    assert refusals(regions, FAR) == {"FormatError"}
    assert not regions.of[FAR].has(key)


def test_truncated_material_from_another_domain_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    regions = Regions()
    key = regions.replicated()
    monkeypatch.setattr(
        replication_messages,
        "_pack_secrets",
        lambda _: Secret.from_buffer(bytearray((33).to_bytes(4, "big") + bytes(32))),
    )
    assert regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR).error == FAILED
    assert refusals(regions, FAR) == {"FormatError"}


def test_a_request_is_executed_only_in_the_regions_that_it_names() -> None:
    """A proof for another region's modules is valid only for operations that concern them."""
    regions = Regions(ALL)
    key = regions.replicated(FAR, THIRD)
    third = regions.of[THIRD].front_end
    for operation, members in {
        "Encrypt": {"KeyId": key, "Plaintext": SECRET},
        "ReplicateKey": {"KeyId": key, "ReplicaRegion": FAR},
        "UpdatePrimaryRegion": {"KeyId": key, "PrimaryRegion": FAR},
    }.items():
        body = json.dumps(members).encode()
        claims = replace(third.claims(operation, body), region=NEAR, other_region=THIRD)
        item = WorkItem(third.prover.prove(claims), body, (record(regions, THIRD, key),))
        assert [one.code for one in third.submit(item)] == [FAILED]
    assert refusals(regions, THIRD) == {"ProofError"}


def test_messages_reveal_no_key_material() -> None:
    """Neither version of a key is readable in any message, and messages without packages contain no material."""
    regions = Regions()
    key = regions.replicated(FAR)
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    vault = regions.of[NEAR].domain.hosts[0].module.vault
    opened = regions.of[NEAR].opened(key)
    written = b"".join([*regions.of[NEAR].written, *regions.of[FAR].written])
    for version in opened.metadata.versions:
        with vault.decrypt_material(opened, version.number) as material:
            assert bytes(material.view) not in written
    assert replication_messages.MESSAGE_CODEC.decode(regions.of[FAR].written[-1]).packages == ()


def test_replayed_messages_revert_nothing() -> None:
    """Replaying every earlier message in any order changes no key."""
    regions = Regions()
    key = regions.replicated(FAR)
    for _ in range(2):
        regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
        assert regions.settle()
    regions.done(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    known = {one: (regions.of[one].key_metadata(key), materials(regions, one, key)) for one in (NEAR, FAR)}
    for writer, reader in ((NEAR, FAR), (FAR, NEAR)):
        for replication_message in regions.of[writer].written:
            answer = apply_message(regions, reader, key, replication_message)
            assert isinstance(answer, ErrorResponse) or (
                isinstance(answer, ApplyReplicationResponse) and answer.change is None
            )
    assert known == {one: (regions.of[one].key_metadata(key), materials(regions, one, key)) for one in (NEAR, FAR)}


def test_a_message_for_one_request_is_useless_for_another_key() -> None:
    """It contains the material for a replica that was only offered, and cannot add it to an existing key."""
    regions = Regions()
    key = regions.replicated()
    replication_message = earlier(regions, key)
    regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    answer = apply_message(regions, FAR, key, replication_message)
    assert isinstance(answer, ErrorResponse)
    assert type(answer.to_exception()).__name__ == "RecordError"


def test_material_is_not_sent_again_to_a_replica_that_has_it() -> None:
    """However often its modules request it: a recorded message would open with a key that they have."""
    regions = Regions()
    key = regions.replicated(FAR)
    replica = regions.of[FAR].opened(key)
    related = replica.metadata.multi_region
    assert related is not None
    asking = replace(replica, metadata=replace(replica.metadata, multi_region=replace(related, unacknowledged=(NEAR,))))
    answer = apply_message(
        regions, NEAR, key, regions.of[FAR].domain.hosts[0].module.replication_messages.write_message(asking, NEAR)
    )
    assert isinstance(answer, ApplyReplicationResponse)
    assert replication_messages.MESSAGE_CODEC.decode(answer.reply).packages == ()


def test_a_domain_without_a_replica_gets_no_material() -> None:
    """The primary key's own record decides, whatever the domain's modules request."""
    regions = Regions(ALL)
    key = regions.replicated(FAR)
    third = regions.of[THIRD].domain.hosts[0].module
    claimed = regions.of[FAR].opened(key)
    related = claimed.metadata.multi_region
    assert related is not None
    pretended = replace(
        claimed, metadata=replace(claimed.metadata, region=THIRD, multi_region=replace(related, unacknowledged=(NEAR,)))
    )
    before = regions.of[NEAR].key_metadata(key)
    answer = apply_message(regions, NEAR, key, third.replication_messages.write_message(pretended, NEAR))
    assert isinstance(answer, ApplyReplicationResponse)
    assert answer.change is None
    assert replication_messages.MESSAGE_CODEC.decode(answer.reply).packages == ()
    assert regions.of[NEAR].key_metadata(key) == before


def test_a_removed_member_can_neither_send_nor_receive_messages() -> None:
    """As soon as the other domain's modules know of the removal."""
    regions = Regions()
    key = regions.replicated(FAR)
    near = regions.of[NEAR].domain
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    leaver = near.hosts[1].module
    replication_message = leaver.replication_messages.write_message(regions.of[NEAR].opened(key), FAR)
    near.change(RemoveMember(leaver.identity.id))
    refused = apply_message(regions, FAR, key, replication_message)
    assert isinstance(refused, ErrorResponse)
    assert type(refused.to_exception()).__name__ == "NotAMember"
    written = near.hosts[0].call(WriteReplication(record(regions, NEAR, key)))
    assert not isinstance(written, ErrorResponse)
    assert encrypted(regions, NEAR, key)


def test_a_primary_key_restored_from_an_old_record_does_not_diverge() -> None:
    """It lacks a version that its replica has, and does not create a different one with the same number."""
    regions = Regions()
    key = regions.replicated(FAR)
    old = record(regions, NEAR, key)
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    regions.of[NEAR].set_back(KeyId(key), old)
    regions.wait(2000)
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    assert materials(regions, NEAR, key) == materials(regions, FAR, key)[:1]
    assert decrypts(regions, FAR, encrypted(regions, NEAR, key))
