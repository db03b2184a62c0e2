"""Renders the reference pages for operations and key states: ``python tools/render_operations.py``.

A unit test of the table of operations renders them again.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from textwrap import fill
from typing import Any, Final

from botocore.loaders import Loader

from keystead.core.identities import request_quotas as identity_quotas
from keystead.core.identities.operations import unsupported_features
from keystead.core.identities.operations.paging import MAX_PAGE_BYTES
from keystead.core.identities.operations.table import OPERATIONS as IDENTITY_OPERATIONS
from keystead.core.keys.states import KEY_STATES
from keystead.core.operations.access.aliases import MAX_ALIASES_PER_KEY
from keystead.core.operations.access.grants import MAX_GRANTS_BYTES
from keystead.core.operations.access.tags import MAX_TAGS
from keystead.core.operations.lifecycle.rotation import MAX_ON_DEMAND_ROTATIONS
from keystead.core.operations.operation import Operation
from keystead.core.operations.quotas import KEY_STORE_REQUESTS_QUOTA, MAX_KEYS_PER_ACCOUNT
from keystead.core.operations.required_permissions import RequiredPermission
from keystead.core.operations.table import OPERATIONS, REQUEST_QUOTAS
from keystead.core.policy.document import MAX_POLICY_BYTES
from keystead.core.protocols.aws_json.constraints import get_body_limit
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.shapes import Tag
from keystead.core.protocols.aws_query.decoding import IAM_SERVICE_NAME, STS_SERVICE_NAME
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId, Region
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES
from keystead.transport.modules.module_pool import WORK_ITEM_TIMEOUT_SECONDS

REFERENCE: Final = Path(__file__).parents[1] / "docs" / "reference"
ACCOUNT: Final = AccountId("111122223333")
REGION: Final = Region("eu-central-1")
KEY: Final = KeyId("1234abcd-12ab-34cd-56ef-1234567890ab")
SAMPLE_MEMBERS: Final[dict[str, Any]] = {
    "actions": ["kms:DescribeKey"],
    "alias_name": "alias/app",
    "encapsulation_algorithm": "ML_KEM",
    "key_agreement_algorithm": "ECDH",
    "key_pair_spec": "ECC_NIST_P256",
    "mac": b"x",
    "mac_algorithm": "HMAC_SHA_256",
    "message": b"x",
    "private_key": b"x",
    "public_key": b"x",
    "shared_secret_ciphertext_blob": b"x",
    "signature": b"x",
    "signing_algorithm": "ECDSA_SHA_256",
    "custom_key_store_id": "cks-1234567890abcdef0",
    "custom_key_store_name": "payments",
    "ciphertext_blob": CiphertextBlob(KEY, 1, bytes(NONCE_BYTES), bytes(OVERHEAD_BYTES + 1)).encode(),
    "attributes": b"x",
    "description": "",
    "items": [],
    "key_id": KEY,
    "key_material_id": "2026",
    "destination_key_id": KEY,
    "new_key_id": KEY,
    "sealed_key_digest": "0" * 64,
    "grant_id": "0" * 64,
    "objects": [],
    "operations": ["Encrypt"],
    "owner": "nas",
    "plaintext": b"x",
    "policy": "{}",
    "primary_region": "eu-west-1",
    "replica_region": "eu-west-1",
    "revision": 1,
    "tag_keys": ["team"],
    "tags": [Tag(tag_key="team", tag_value="red")],
    "target_key_id": KEY,
    "import_token": b"x",
    "encrypted_key_material": b"x",
    "wrapping_algorithm": "RSAES_OAEP_SHA_256",
    "wrapping_key_spec": "RSA_4096",
}
"""Valid members of requests, by name."""
_QUOTA_VARIANTS: Final[tuple[dict[str, str], ...]] = (
    {
        "encryption_algorithm": "SYMMETRIC_DEFAULT",
        "signing_algorithm": "ECDSA_SHA_256",
        "key_pair_spec": "ECC_NIST_P256",
    },
    {"signing_algorithm": "ML_DSA_SHAKE_256", "key_pair_spec": "RSA_2048"},
    {
        "encryption_algorithm": "RSAES_OAEP_SHA_1",
        "signing_algorithm": "RSASSA_PSS_SHA_256",
        "key_pair_spec": "RSA_3072",
    },
    {"source_encryption_algorithm": "RSAES_OAEP_SHA_1", "key_pair_spec": "RSA_4096"},
    {"key_pair_spec": "ML_DSA_44"},
    {"key_pair_spec": "ML_KEM_768"},
)
"""Members of requests that count against different quotas."""

RESOURCES: Final = (
    ("Keys per account", f"{MAX_KEYS_PER_ACCOUNT:,}"),
    ("Aliases per key", f"{MAX_ALIASES_PER_KEY:,}"),
    ("Tags per key", f"{MAX_TAGS:,}"),
    ("On-demand rotations per key, in total", f"{MAX_ON_DEMAND_ROTATIONS:,}"),
    ("Key policy", f"{MAX_POLICY_BYTES:,} bytes, about 4,000 values and wildcards"),
    ("Grants per key", f"{MAX_GRANTS_BYTES:,} bytes, about 2,000 grants"),
)
OPERATIONS_INTRODUCTION: Final = """# Operations

Generated from the table in `keystead.core.operations.table` by `tools/render_operations.py`.

Keystead supports every AWS KMS operation. It lacks only the algorithms that the cryptography library does not support:
the key specs SM2 and ML_KEM_512, and Ed25519 with a prehash. Of AWS's Resource Groups Tagging API, it serves only
[GetResources](../../spec/key-search.md#4-getresources), which is listed here as Tagging.GetResources.

Permissions on a key can be granted by the key policy and by identity policies. Only identity policies can grant
permissions on an alias, or permissions that have no resource. CreateKey needs `kms:TagResource` only if the request has
tags. ReplicateKey also needs the permissions of CreateKey in the replica's region, where policies can test the same
condition keys. An operation that does not work across accounts is denied on another account's key, even if the key
policy allows it. A [batch](../how-to/own-operations.md#encrypt-many-values-at-once) needs the same permission as the
corresponding single operation, and [re-keying](../../spec/rekeying.md#permissions) needs several permissions.

Only the KMIP service can call the operations on [KMIP objects](../../spec/kmip-objects.md). However, ordinary clients
can also call CreateKmipObjects, with a request that is signed with an access key. Such a request needs the permission
`keystead:CreateKmipObjects`. Requests that arrive over KMIP do not.

For the operations that each key state allows, see the [table of key states](key-states.md). A request whose body
exceeds the limit is rejected before the body is read.
A request fails if no security module responds within {deadline:g} seconds.

"""
QUOTAS_INTRODUCTION: Final = """# Request quotas

Generated from the table in `keystead.core.operations.table` by `tools/render_operations.py`.

Request quotas limit each account's requests per second in each region. Requests over a quota fail with
`ThrottlingException`, which AWS SDKs retry. The default rates match those of AWS. Capacity that was unused in one
second carries over to the next, which allows short bursts. Every authenticated, well-formed request counts, whether or
not it succeeds.

The front ends of one host share their counters, but each host or pod counts separately. If you run front ends on
several hosts or pods, set `front_ends` in the front ends' configuration to the number of hosts or pods. With 0,
joined hosts count themselves. Each host or
pod then allows an equal share of every rate, so the quotas hold for the whole installation as long as your load
balancer spreads requests evenly. An account that sends all its requests to one host gets only that host's share.

An operation that involves two regions counts toward the quotas of both. In the second region, UpdatePrimaryRegion
counts as one UpdatePrimaryRegion request, and ReplicateKey counts as one CreateKey request. AWS counts ReplicateKey as
two CreateKey requests in the replica's region. A ReKey or ReKeyBatch that creates a key also counts as one CreateKey.

To change quotas, put `request_quotas = ["CreateKey=20", "all=inf"]` into `keystead.toml`, and
[apply](../how-to/systemd.md#change-a-setting) it. `all` sets every quota that is not named, and `inf` means no limit.
The key store service enforces `CustomKeyStore` per key store.

In the Helm chart, use `--set cryptography.config.request_quotas.CreateKey=20`. The other quotas keep their rates. The
quotas of AWS STS and AWS IAM belong under `authentication.config`, and those of KMIP under `kmip.config`.

Each KMIP service has its own counters for `KmipRequests` and `KmipChanges`, and takes the limits from `request_quotas`
in its own configuration. KMIP has no error that tells a client to retry, so a request over these quotas waits for its
turn. A KMIP request fails only if it would have to wait for more than 10 seconds.

In addition to these quotas, a key can be changed at most 256 times in 30 seconds. RevokeGrant has a higher limit, and
works until the key has been changed 384 times in 30 seconds. Operations that restrict the use of the key have the
highest limit, 512 changes in 30 seconds. This limit applies to DisableKey, PutKeyPolicy, ScheduleKeyDeletion,
DeleteImportedKeyMaterial, EndKeyMaterial, ShredKey, SuspendKey and HandOverKey.

A request that needs a new RSA key waits for up to 20 seconds if no security module has one ready. Up to 16 requests per
account can wait at the same time. Additional requests, and those that time out, fail with `ThrottlingException`.

Each security module also limits the [work of evaluating](../../spec/policy.md#budget) an account's policies, grants and
key lists. Only expensive requests count, such as those for a key with very many grants. Requests over this limit fail
with `ThrottlingException`, and no setting raises it.

"""
IDENTITY_QUOTAS_INTRODUCTION: Final = f"""
## AWS STS and AWS IAM

Each authentication service process enforces these quotas separately, across all regions. Requests over a quota fail
with `Throttling`, which AWS SDKs retry. Change the quotas with `--request-quota`, or with `request_quotas` in the
configuration of the authentication service.

- An account's root user has its own quotas, so it can still revoke the access of a user or role that has exhausted the
  account's quotas. `keystead principal` has no quotas.
- Every {identity_quotas.RESPONSE_BYTES_PER_QUOTA_UNIT:,} bytes of a response count as one additional request.
  A page of users, roles or policies ends once it reaches {MAX_PAGE_BYTES // 1024} KiB, regardless of `MaxItems`.
- Each IAM change rewrites the whole identity store, so it counts as one additional request for every
  {identity_quotas.IDENTITY_STORE_BYTES_PER_QUOTA_UNIT // 1024} KiB of that store. The store holds the identities
  of all accounts.
  By default, a store of 4 MiB therefore allows each account a burst of 10 changes, and then about one change
  per second.
- AssumeRoleWithWebIdentity counts against the role's account, and only if the role's trust policy accepts the token.

"""
IDENTITY_QUOTAS: Final = {
    identity_quotas.STS_REQUESTS_QUOTA: "STS requests, per account",
    identity_quotas.IAM_READS_QUOTA: "read-only IAM requests, per account",
    identity_quotas.IAM_CHANGES_QUOTA: "other IAM requests, per account",
    identity_quotas.AUDITED_DENIALS_QUOTA: "denied requests and failed changes, per user or role. Additional ones fail "
    "with `Throttling` instead, and are not in the audit trail",
    identity_quotas.USER_SESSIONS_QUOTA: "sessions that GetSessionToken creates, per user",
}
STS_AND_IAM_INTRODUCTION: Final = """# AWS STS and AWS IAM operations

Generated from `keystead.core.identities.operations.table` and AWS's service models by `tools/render_operations.py`.

The [identity service](../how-to/identity-service.md) serves these operations. Front ends serve only GetCallerIdentity.
Even the supported operations [differ from AWS](../how-to/identity-service.md#differences-from-aws) in some details.

- *Stubs* are operations for features that Keystead lacks. They always return an empty list or `NoSuchEntity`. They
  exist because tools such as Terraform call them before deleting a user or role.
- Operations that are *not supported* fail with `InvalidAction`, as do newer operations that are not listed here.
"""
RESOURCES_INTRODUCTION: Final = """# Resource quotas

Generated from the constants of `keystead.core` by `tools/render_operations.py`.

These quotas apply to each account in each region, or to each key. A request that exceeds one fails with
`LimitExceededException`, or with `TagException` for tags. The quotas match those of AWS, except that AWS allows
50,000 grants per key.

A key counts against the quota in every state, until it is shredded or reaches its deletion date. To change the maximum
number of keys, use `keystead up --most-keys 200000`, or `most_keys = 200000` in the [configuration](configuration.md)
of a front end. An account that is already over the quota keeps its keys, but cannot create more. The other quotas are
built into the security modules. A restart of `keystead up` keeps the last `--most-keys`.

"""
STATES_INTRODUCTION: Final = """# Key states

Generated from the table in `keystead.core.operations.table` by `tools/render_operations.py`.

A dot means that the state allows the operation. Any other table entry means that the request fails, and shows the
reason given in the error message. The error is `DisabledException` for "disabled", and `KMSInvalidStateException` for
everything else. UpdateAlias checks the state of the alias's new target key. ReEncrypt checks the states of both keys.

"""


def render_pages() -> dict[str, str]:
    """Return the text of each page by file name."""
    return {
        "key-states.md": STATES_INTRODUCTION + _render_states(),
        "operations.md": OPERATIONS_INTRODUCTION.format(deadline=WORK_ITEM_TIMEOUT_SECONDS) + _render_operations(),
        "sts-and-iam.md": STS_AND_IAM_INTRODUCTION
        + "".join(map(_render_identity_operations, (STS_SERVICE_NAME, IAM_SERVICE_NAME))),
        "request-quotas.md": QUOTAS_INTRODUCTION
        + _render_quotas()
        + IDENTITY_QUOTAS_INTRODUCTION
        + _render_identity_quotas(),
        "resource-quotas.md": RESOURCES_INTRODUCTION + _render_table(("Resource", "Quota"), RESOURCES),
    }


def _render_operations() -> str:
    columns = ("Operation", "Permissions", "Key identified by", "Across accounts", "Effect", "Body limit")
    rows = (
        (
            row.name,
            "; ".join(dict.fromkeys(_list_permissions(row))),
            _describe_key_references(row),
            "yes" if row.cross_account else "no",
            row.effect,
            f"{get_body_limit(row.name):,} bytes",
        )
        for row in OPERATIONS.values()
    )
    return _render_table(columns, rows)


def _render_identity_operations(service: str) -> str:
    """Return the section that sorts every operation of AWS's service model by whether Keystead supports it."""
    stubs = {operation.name for operation in unsupported_features.OPERATIONS if operation.service == service}
    supported = {name for operation_service, name in IDENTITY_OPERATIONS if operation_service == service} - stubs
    missing = set(Loader().load_service_model(service, "service-2")["operations"]) - supported - stubs
    groups = {"Supported": supported, "Stubs": stubs, "Not supported": missing}
    paragraphs = [fill(f"**{title}:** {', '.join(sorted(names))}.", 120) for title, names in groups.items() if names]
    return f"\n## AWS {service.upper()}\n\n" + "\n\n".join(paragraphs) + "\n"


def _render_states() -> str:
    rows = (
        (row.name, *(row.states.get(state, ".") for state in KEY_STATES))
        for row in OPERATIONS.values()
        if row.states is not None
    )
    return _render_table(("Operation", *KEY_STATES), rows)


def _render_quotas() -> str:
    counting: dict[str, list[str]] = {name: [] for name in REQUEST_QUOTAS}
    for row in OPERATIONS.values():
        for quota in sorted({row.get_quota_name(_make_sample_request(row, **members)) for members in _QUOTA_VARIANTS}):
            counting[quota].append(row.name)
    counting[KEY_STORE_REQUESTS_QUOTA] = ["each use of a key in one custom key store, and GenerateRandom from it"]
    built = ((name, rate) for name, rate in REQUEST_QUOTAS.items() if counting[name])
    return _render_table(
        ("Quota", "Requests per second", "Operations"),
        ((f"`{name}`", f"{rate:,g}", ", ".join(counting[name])) for name, rate in built),
    )


def _render_identity_quotas() -> str:
    rows = (
        (f"`{name}`", f"{rate:,g}", f"{rate * identity_quotas.BURST_SECONDS[name]:,g}", IDENTITY_QUOTAS[name])
        for name, rate in identity_quotas.DEFAULT_RATES.items()
    )
    return _render_table(("Quota", "Requests per second", "Burst", "Counts"), rows)


def _list_permissions(row: Operation) -> Iterator[str]:
    yield from map(_format_permission, row.permissions(_make_sample_request(row)))
    if row.other_region is not None:
        for permission in row.other_region.operation.permissions(_make_sample_request(row)):
            yield f"{_format_permission(permission)}, in the other region"


def _format_permission(authorization: RequiredPermission) -> str:
    if authorization.alias is not None:
        return f"`{authorization.action}` on the alias"
    if authorization.key is None:
        return f"`{authorization.action}`"
    return f"`{authorization.action}` on the {('first', 'second')[authorization.key]} key"


def _describe_key_references(row: Operation) -> str:
    if row.needs_own_kmip_object:
        return "id, KMIP name" if "name" in row.request.__struct_fields__ else "id"
    fields = row.request.__struct_fields__
    named = [
        _describe_accepted_ids(row, member)
        for member in ("source_key_id", "old_key_id", "key_id", "new_key_id", "destination_key_id")
        if member in fields
    ]
    if "alias_name" in fields:
        named.append("alias")
    if "ciphertext_blob" in fields:
        named.insert(0, "ciphertext")
    if "target_key_id" in fields:
        named.append(_describe_accepted_ids(row, "target_key_id"))
    return "; ".join(named) or "-"


def _describe_accepted_ids(row: Operation, member: str) -> str:
    try:
        row.lookup(_make_sample_request(row, **{member: "alias/app"}), ACCOUNT, REGION)
    except ServiceError:
        return "id, ARN"
    return "id, ARN, alias"


def _make_sample_request(row: Operation, **members: str) -> Shape:
    names = row.request.__struct_fields__
    return row.request(**{name: value for name, value in (SAMPLE_MEMBERS | members).items() if name in names})


def _render_table(columns: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    header = tuple(columns)
    lines = [header, ("---",) * len(header), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


if __name__ == "__main__":
    for name, text in render_pages().items():
        (REFERENCE / name).write_text(text)
