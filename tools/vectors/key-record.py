"""Generates the vectors of ``spec/key-record.md``."""

import hashlib
from typing import Any, Literal

import msgspec

from keystead.core.keys.attachments import (
    GrantConstraint,
    KeyAlias,
    KeyGrant,
    KeyTag,
    encode_aliases,
    encode_grants,
    encode_tags,
)
from keystead.core.keys.metadata import (
    BackingKey,
    KeyMetadata,
    KeyVersion,
    KmipObjectMetadata,
    LastUseOfKeyVersion,
    MultiRegionState,
    ReplayProtectionEntry,
    Tombstone,
    encode_metadata,
)
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    KMIP_ATTRIBUTES_ATTACHMENT,
    KMIP_VALUE_ATTACHMENT,
    POLICY_ATTACHMENT,
    TAGS_ATTACHMENT,
)
from keystead.identifiers import AccountId, AliasName, KeyId, Region

Vector = dict[str, Any]
_TOKENS = {number: hashlib.sha512(b"token %d" % number).digest() for number in (1, 2)}
_POLICY = b'{"Version": "2012-10-17", "Statement": []}'
_TAGS = encode_tags((KeyTag("team", "red"), KeyTag("cost", "")))
_ALIASES = encode_aliases((KeyAlias(AliasName("alias/a"), 1, 2), KeyAlias(AliasName("alias/b"), 3, 3)))
_GRANTS = encode_grants(
    (
        KeyGrant(
            hashlib.sha256(b"grant").hexdigest(),
            1_790_000_000_123,
            AccountId("111122223333"),
            "arn:aws:iam::111122223333:user/alice",
            "",
            ("Decrypt", "Encrypt"),
            GrantConstraint("Subset", (("team", "red"),)),
            "app",
        ),
    )
)
_ATTACHMENTS = {POLICY_ATTACHMENT: _POLICY, TAGS_ATTACHMENT: _TAGS, ALIASES_ATTACHMENT: _ALIASES}

_OTHER_KEY_ID = KeyId("1234abcd-12ab-84cd-96ef-1234567890ac")
_SIGNERS = tuple(sorted(hashlib.sha256(owner).digest() for owner in (b"first", b"second")))


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    metadata = _make_metadata()
    written = encode_metadata(metadata)
    changed = msgspec.structs.replace
    first, second = metadata.versions
    granted = encode_metadata(changed(metadata, grants=hashlib.sha256(_GRANTS).digest()))
    imported = changed(metadata, origin="EXTERNAL")
    removed = changed(first, removed_from=hashlib.sha256(b"later domain key").digest()[:16])
    waiting = changed(second, number=0, expires=1_800_000_000_000, description="third")
    awaiting = encode_metadata(changed(imported, versions=()))
    rotatable = encode_metadata(changed(imported, versions=(first,), pending=waiting))
    discarded = changed(metadata, versions=(removed, second))
    lacking = encode_metadata(changed(imported, versions=(removed, second)))
    rotating = encode_metadata(changed(metadata, rotation_period=365, rotation_due=1_821_536_000_123))
    related = MultiRegionState(primary=Region("us-west-2"), former=(metadata.region,), sent_until=first.domain_key)
    replica = changed(metadata, key_id=KeyId("mrk-" + 32 * "0"), multi_region=related, shredded=1_790_000_000_123)
    used = changed(metadata, used=1_790_000_000_123, used_for="Encrypt", used_by=hashlib.sha256(b"use").digest()[:16])
    stored = changed(
        metadata, origin="AWS_CLOUDHSM", store=BackingKey(store="cks-1", key="1", cluster="cluster-a2b3c4d5e6f")
    )
    left = changed(metadata, format=2, left_under=first.domain_key)
    old = changed(
        metadata, format=3, old_uses=(LastUseOfKeyVersion(1, 1_790_000_000_123, "Decrypt", used.used_by or b""),)
    )
    other = hashlib.sha512(b"other token").digest()
    contradictions = {
        "key id in capitals": changed(metadata, key_id=KeyId(metadata.key_id.upper())),
        "generation nought": changed(metadata, generation=0),
        "no version": changed(metadata, versions=()),
        "first version missing": changed(metadata, versions=(second,)),
        "version twice": changed(metadata, versions=(first, first)),
        "pending deletion without a date": changed(metadata, state="PendingDeletion"),
        "deletion date of an enabled key": changed(metadata, deletion=1),
        "days between rotations without a date": changed(metadata, rotation_period=365),
        "rotation date without days between": changed(metadata, rotation_due=1),
        "material waiting that was not imported": changed(metadata, pending=waiting),
        "material waiting under a number": changed(imported, pending=second),
        "material waiting that was removed": changed(
            imported, pending=changed(waiting, removed_from=removed.removed_from)
        ),
        "a use without its request": changed(used, used_by=None),
        "in a custom key store that it does not name": changed(stored, store=None),
        "of ours, and in a custom key store": changed(stored, origin="AWS_KMS"),
        "unknown state": changed(metadata, state="Asleep"),
        "of format 3, without what came with it": changed(left, format=3),
        "of format 2, without what came with it": changed(left, left_under=None),
        "no policy": changed(metadata, policy=b""),
    }
    tampered = {
        "token of another key": ({1: other}, {}),
        "token of another version": ({1: _TOKENS[2]}, {}),
        "token of no version": ({3: _TOKENS[2]}, {}),
        "edited policy": ({}, {POLICY_ATTACHMENT: _POLICY + b" "}),
        "missing policy": ({}, {POLICY_ATTACHMENT: b""}),
        "edited tags": ({}, {TAGS_ATTACHMENT: encode_tags((KeyTag("team", "blue"),))}),
        "tags as aliases": ({}, {ALIASES_ATTACHMENT: _TAGS}),
        "deleted aliases": ({}, {ALIASES_ATTACHMENT: b""}),
        "grants of a key without grants": ({}, {GRANTS_ATTACHMENT: b"\x90"}),
        "attachment of an unknown kind": ({}, {"notes": b"x"}),
    }
    return [
        _make_vector("ok", "ok", written, _TOKENS, _ATTACHMENTS),
        _make_vector("ok: head alone", "ok", written, {}, {}),
        _make_vector("ok: a damaged version was discarded", "ok", encode_metadata(discarded), {2: _TOKENS[2]}, {}),
        _make_vector("ok: one token, one attachment", "ok", written, {2: _TOKENS[2]}, {POLICY_ATTACHMENT: _POLICY}),
        _make_vector("ok: with grants", "ok", granted, {}, {GRANTS_ATTACHMENT: _GRANTS}),
        _make_vector("ok: rotates by itself", "ok", rotating),
        _make_vector("ok: nothing imported yet", "ok", awaiting),
        _make_vector("ok: a replica that has ended, as its primary knows", "ok", encode_metadata(replica)),
        _make_vector("ok: material waits for a rotation", "ok", rotatable, {0: _TOKENS[2], 1: _TOKENS[1]}),
        _make_vector("ok: material removed", "ok", lacking, {2: _TOKENS[2]}),
        _make_vector("ok: used", "ok", encode_metadata(used)),
        _make_vector("ok: in a custom key store", "ok", encode_metadata(stored)),
        _make_vector("ok: material left that never became a version", "ok", encode_metadata(left)),
        _make_vector("ok: an older version was used", "ok", encode_metadata(old)),
        _make_vector(
            "ok: made for the data of another key",
            "ok",
            encode_metadata(changed(metadata, format=3, rekeyed_from=_OTHER_KEY_ID)),
        ),
        _make_vector("ok: obeys two signers", "ok", encode_metadata(changed(metadata, format=4, signers=_SIGNERS))),
        _make_vector(
            "signers not in order", "refused", encode_metadata(changed(metadata, format=4, signers=_SIGNERS[::-1]))
        ),
        _make_vector(
            "three signers", "refused", encode_metadata(changed(metadata, format=4, signers=(bytes(32), *_SIGNERS)))
        ),
        *_make_kmip_vectors(metadata),
        *_make_tombstone_vectors(metadata),
        _make_vector("token of removed material", "refused", lacking, {1: _TOKENS[1]}),
        _make_vector("another token of what waits", "refused", rotatable, {0: _TOKENS[1]}),
        _make_vector("token of what does not wait", "refused", lacking, {0: _TOKENS[2]}),
        _make_vector("tags as grants", "refused", granted, {}, {GRANTS_ATTACHMENT: _TAGS}),
        _make_vector("empty", "refused", b""),
        _make_vector("truncated by one byte", "refused", written[:-1]),
        _make_vector("trailing byte", "refused", written + b"\x00"),
        _make_vector(
            "format 1 with the field of format 2", "refused", encode_metadata(left).replace(b"\x02", b"\x01", 1)
        ),
        _make_vector("format 3 without its field", "refused", encode_metadata(left).replace(b"\x02", b"\x03", 1)),
        _make_vector(
            "format 2 with the field of format 3", "refused", encode_metadata(old).replace(b"\x03", b"\x02", 1)
        ),
        _make_vector("additional field", "refused", msgspec.msgpack.encode([*msgspec.msgpack.decode(written), 0])),
        _make_vector("length in more bytes than needed", "refused", b"\xdd\x00\x00" + written[1:]),
        *(_make_vector(name, "refused", encode_metadata(wrong)) for name, wrong in contradictions.items()),
        *(_make_vector(name, "refused", written, tokens, rest) for name, (tokens, rest) in tampered.items()),
    ]


def _make_kmip_vectors(ordinary: KeyMetadata) -> list[Vector]:
    value, attributes = b"an encrypted value", b"attributes"
    binding = KmipObjectMetadata(
        owner="ceph",
        value=hashlib.sha256(value).digest(),
        attributes=hashlib.sha256(attributes).digest(),
        names=_SIGNERS,
        revision=2,
        linked=_OTHER_KEY_ID,
    )

    def encode(**changes: object) -> bytes:
        kmip = msgspec.structs.replace(binding, **changes)
        return encode_metadata(msgspec.structs.replace(ordinary, format=5, kmip=kmip))

    def encode_format_6(**changes: object) -> bytes:
        return encode_metadata(msgspec.structs.replace(ordinary, **{"format": 6, "kmip": binding} | changes))

    deleted = {"state": "PendingDeletion", "deletion": 1, "deletion_window": 7, "kmip_deleted_by": "administrator"}
    both = {KMIP_VALUE_ATTACHMENT: value, KMIP_ATTRIBUTES_ATTACHMENT: attributes}
    return [
        _make_vector("ok: protects a KMIP object", "ok", encode(), {}, both),
        _make_vector("ok: a KMIP object without names or link", "ok", encode(names=(), linked=None)),
        _make_vector("ok: an imported KMIP object", "ok", encode_format_6(kmip_imported_id="17")),
        _make_vector("ok: a KMIP object that an administrator deletes", "ok", encode_format_6(**deleted)),
        _make_vector("an empty imported ID", "refused", encode_format_6(kmip_imported_id="")),
        _make_vector("format 6 without its fields", "refused", encode_format_6()),
        _make_vector("format 6 without a KMIP object", "refused", encode_format_6(kmip=None, kmip_imported_id="17")),
        _make_vector("KMIP names not in order", "refused", encode(names=_SIGNERS[::-1])),
        _make_vector("a KMIP object without an owner", "refused", encode(owner="")),
        _make_vector("another KMIP value", "refused", encode(), {}, {KMIP_VALUE_ATTACHMENT: attributes}),
        _make_vector("other KMIP attributes", "refused", encode(), {}, {KMIP_ATTRIBUTES_ATTACHMENT: value}),
        _make_vector("a KMIP value for an ordinary key", "refused", encode_metadata(ordinary), {}, both),
        _make_vector(
            "format 5 without a KMIP object", "refused", encode_metadata(msgspec.structs.replace(ordinary, format=5))
        ),
    ]


def _make_tombstone_vectors(ordinary: KeyMetadata) -> list[Vector]:
    def encode(tombstone: Tombstone | None, shredded: int = 2) -> bytes:
        return encode_metadata(msgspec.structs.replace(ordinary, format=7, shredded=shredded, tombstone=tombstone))

    return [
        _make_vector("ok: the tombstone of a deletion", "ok", encode(Tombstone("deletion", 1))),
        _make_vector("ok: the tombstone of ShredKey", "ok", encode(Tombstone("request"))),
        _make_vector("a deletion without its date", "refused", encode(Tombstone("deletion"))),
        _make_vector("a deletion date for another cause", "refused", encode(Tombstone("rule", 1))),
        _make_vector("a tombstone of a live key", "refused", encode(Tombstone("deletion", 1), shredded=0)),
        _make_vector("format 7 without a tombstone", "refused", encode(None)),
    ]


def _make_metadata() -> KeyMetadata:
    return KeyMetadata(
        account=AccountId("111122223333"),
        region=Region("eu-central-1"),
        key_id=KeyId("1234abcd-12ab-84cd-96ef-1234567890ab"),
        generation=3,
        created=1_790_000_000_123,
        spec="SYMMETRIC_DEFAULT",
        usage="ENCRYPT_DECRYPT",
        origin="AWS_KMS",
        description="für Löhne",
        versions=(_make_version(1, "CREATED"), _make_version(2, "ON_DEMAND")),
        policy=hashlib.sha256(_POLICY).digest(),
        tags=hashlib.sha256(_TAGS).digest(),
        aliases=hashlib.sha256(_ALIASES).digest(),
        recent=(ReplayProtectionEntry(hashlib.sha256(b"proof").digest()[:16], 1_790_000_030_123),),
    )


def _make_version(number: int, kind: Literal["CREATED", "ON_DEMAND"]) -> KeyVersion:
    return KeyVersion(
        number=number,
        material_id=hashlib.sha256(b"material %d" % number).digest(),
        token=hashlib.sha256(_TOKENS[number]).digest(),
        created=1_790_000_000_123 + number,
        kind=kind,
        domain_key=hashlib.sha256(b"domain key").digest()[:16],
    )


def _make_vector(
    name: str,
    outcome: str,
    head: bytes,
    tokens: dict[int, bytes] | None = None,
    attachments: dict[str, bytes] | None = None,
) -> Vector:
    return {
        "name": name,
        "outcome": outcome,
        "head": head.hex(),
        "tokens": {str(number): token.hex() for number, token in (tokens or {}).items()},
        "attachments": {kind: content.hex() for kind, content in (attachments or {}).items()},
    }
