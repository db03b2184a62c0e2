"""The keys and the day of traffic of a small company, for the console's tests, benchmark and screenshot."""

import base64
import math
import random
import sqlite3
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import cache, partial
from itertools import islice
from typing import NamedTuple

from cryptography.hazmat.primitives import serialization

from keystead.core.audit import blocks
from keystead.core.protocols.proof import CallerClaims, IdentityPolicyClaims
from keystead.identifiers import ModuleId, OperatorId
from keystead.persistence.events.event_index import EventIndex, TrailPosition
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import REPOSITORY, Service, call_extension_operation

OWNER_PRIVATE_KEY = (REPOSITORY / "tests/simulators/rsa_keys/alice.RSA_3072.der").read_bytes()
_SIGNING_KEY_MEMBERS = {"KeyUsage": "SIGN_VERIFY"}
_KEYS = (
    ("payments/cards", "Card numbers in the payments database", "team=payments env=production compliance=pci-dss", {}),
    ("customer-documents", "Contracts and identity documents that customers upload", "team=web env=production", {}),
    ("payroll", "Monthly salary exports", "team=finance cost-center=4711 env=production retention=10-years", {}),
    ("backups", "Nightly database backups", "team=platform env=production", {}),
    ("releases", "Signs release artifacts", "team=build owner=ci", _SIGNING_KEY_MEMBERS | {"KeySpec": "ECC_NIST_P256"}),
    ("firmware", "Post-quantum firmware signatures", "team=devices", _SIGNING_KEY_MEMBERS | {"KeySpec": "ML_DSA_65"}),
    ("webhooks", "", "team=web", {"KeyUsage": "GENERATE_VERIFY_MAC", "KeySpec": "HMAC_256"}),
    ("legal-archive", "Closed cases, locked until an audit", "team=legal", {}),
    ("staging", "Secrets of the staging cluster", "env=staging", {}),
    ("legacy-crm", "Exports of the former CRM", "team=sales", {}),
)
_ROLES = ("checkout", "document-store", "billing-worker", "backup-job", "reporting", "support-portal")
_SESSIONS_PER_ROLE = 4
_OPERATIONS = ("Decrypt", "Decrypt", "Decrypt", "GenerateDataKey", "GenerateDataKey", "Encrypt")
_FAILURE_RATE = 0.01
_MODULE_COUNT = 2
_HISTORY_MS = 22 * 3_600_000
"""Short enough to stay within the console's 24 bars if a new hour begins during a test."""
_EVENTS_PER_TRANSACTION = 5_000


class Request(NamedTuple):
    """A made-up request of a role session."""

    time: int
    key_arn: str
    role: str
    session: int
    operation: str
    has_error: bool


def encode_owner_public_key(encoding: serialization.Encoding) -> bytes:
    """Return the public key to which tests suspend keys."""
    private = serialization.load_der_private_key(OWNER_PRIVATE_KEY, None, unsafe_skip_rsa_key_validation=True)
    return private.public_key().public_bytes(encoding, serialization.PublicFormat.SubjectPublicKeyInfo)


def create_company_keys(service: Service) -> dict[str, str]:
    """Create keys of several types and states, and return their ARNs by alias."""
    kms, arns = service.create_client(), {}
    policy = '{"Statement": {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": "*", "Resource": "*"}}'
    for alias, description, tags, members in _KEYS:
        tag_list = [dict(zip(("TagKey", "TagValue"), tag.split("="), strict=True)) for tag in tags.split()]
        created = kms.create_key(Description=description, Tags=tag_list, Policy=policy, **members)
        arns[alias] = created["KeyMetadata"]["Arn"]
        kms.create_alias(AliasName=f"alias/{alias}", TargetKeyId=arns[alias])
    for alias in ("payments/cards", "customer-documents", "payroll", "backups"):
        kms.encrypt(KeyId=arns[alias], Plaintext=b"x")
    kms.sign(KeyId=arns["releases"], Message=b"x", SigningAlgorithm="ECDSA_SHA_256")
    kms.rotate_key_on_demand(KeyId=arns["payroll"])
    kms.create_grant(
        KeyId=arns["payroll"],
        Name="monthly-export",
        GranteePrincipal="arn:aws:iam::000000000000:root",
        Operations=["Decrypt", "GenerateDataKey"],
        Constraints={"EncryptionContextSubset": {"purpose": "salaries"}},
    )
    public_key = base64.b64encode(encode_owner_public_key(serialization.Encoding.DER)).decode()
    suspension = {"KeyId": arns["legal-archive"], "PublicKey": public_key}
    call_extension_operation(service.endpoint, service.environment, "SuspendKey", suspension)
    kms.disable_key(KeyId=arns["staging"])
    kms.schedule_key_deletion(KeyId=arns["legacy-crm"])
    return arns


def add_day_of_events(service: Service, key_arns: Sequence[str], events: int) -> list[ModuleId]:
    """Index a past day of requests for these keys, and return the former modules that seem to have served them.

    No test can wait for a day, so the audit records are made up. The event reader's own code indexes them.
    """
    file = service.data / "events" / "index.sqlite"
    call_extension_operation(service.endpoint, service.environment, "LookupEvents", {})  # the index exists now
    dice, position = random.Random(0), TrailPosition(1, 0, b"")
    modules = [ModuleId(dice.randbytes(16)) for _ in range(_MODULE_COUNT)]
    with closing(EventIndex(file)) as index:
        for number, module in enumerate(modules):
            index.restart_indexing_for_module(module, position)
            records = _generate_records(dice, key_arns, (events + number) // _MODULE_COUNT)
            while batch := list(islice(records, _EVENTS_PER_TRANSACTION)):
                retry_until_success(partial(index.add, module, batch, position))  # the event reader also writes
    with closing(sqlite3.connect(file)) as database:
        database.execute("PRAGMA wal_checkpoint")
    return modules


def generate_requests(dice: random.Random, key_arns: Sequence[str], events: int) -> Iterator[Request]:
    """Yield the requests of the past day. Traffic rises and falls during the day, and some keys are busier."""
    start = int(time.time() * 1000) - _HISTORY_MS
    for number in range(events):
        angle = 2 * math.pi * number / events
        yield Request(
            start + int(_HISTORY_MS * (angle + 0.5 * math.sin(angle)) / (2 * math.pi)),
            key_arns[int(dice.random() ** 2 * len(key_arns))],
            _ROLES[int(dice.random() ** 2 * len(_ROLES))],
            int(dice.random() * _SESSIONS_PER_ROLE),
            dice.choice(_OPERATIONS),
            dice.random() < _FAILURE_RATE,
        )


def format_session_name(role: str, session: int) -> str:
    """Return the name of a role's session, which is that of a pod."""
    return f"{role}-7d9c5-{session}"


def _generate_records(dice: random.Random, key_arns: Sequence[str], events: int) -> Iterator[bytes]:
    """Yield one frame for each request."""
    _, _, _, region, account, _ = key_arns[0].split(":")
    end = blocks.HEAD_OF_EMPTY_HASH_CHAIN
    for number, request in enumerate(generate_requests(dice, key_arns, events)):
        claims = _encode_claims(region, account, request.role, request.session, request.operation)
        code = "AccessDeniedException" if request.has_error else ""
        use = blocks.AuditRecord(dice.randbytes(16), 0, (0,), ({"order": str(number)},), code)
        encoded = blocks.ACCOUNT_RECORDS_CODEC.encode(
            blocks.AuditRecordsForAccount(request.time, account, end, (claims,), (request.key_arn,), (use,))
        )
        end = blocks.HashChainHead(number + 1, blocks.compute_account_digest(encoded))
        yield encoded


@cache
def _encode_claims(region: str, account: str, role: str, session: int, operation: str) -> bytes:
    arn = f"arn:aws:sts::{account}:assumed-role/{role}/{format_session_name(role, session)}"
    context = {"aws:sourceip": f"192.0.2.{session + 1}", "aws:tokenissuetime": "2026-01-01T00:00:00Z"}
    attached = IdentityPolicyClaims("AROAEXAMPLE", f"arn:aws:iam::{account}:role/{role}", (), "", ())
    return blocks.encode_audited_claims(
        CallerClaims(arn, account, region, operation, OperatorId(bytes(16)), context, attached)
    )
