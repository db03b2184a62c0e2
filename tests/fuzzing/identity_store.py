"""End-to-end fuzzing of input from a provider, a tenant or another host into the identity store and audit trail.

Each input is either rejected or stored. It causes no unexpected error, and the service can restart from its disk.
"""

import asyncio
import json
from functools import cache
from itertools import count
from urllib.parse import urlencode

from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.issuers import Issuer, apply_fetched_keys, parse_key_set
from keystead.errors import PeerUnavailable, Refusal
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.issuer_keys import IssuerKeyRefresher
from keystead.services.authentication.reconciling import IdentityStoreReconciler
from keystead.services.authentication.sharing import are_encryption_keys_up_to_date
from keystead.services.authentication.store_codec import encode_store
from tests.simulators.identity_clients import ACCOUNT, IdentityClients
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness
from tests.simulators.web_tokens import make_key_set, make_signed_token
from tests.unit.core.identities import example_stores as stores
from tests.unit.services.authentication.identity_service import make_signed_identity_request
from tests.unit.services.authentication.joined_services import Domain

_RANDOMNESS = SeededRandomness(1, "fuzzed stores")
_SERVICE = make_person("fuzzed service", Permission.VOUCH)
_DOMAIN = Domain(_SERVICE)
_URL = "https://issuer.example"
_ISSUER = Issuer(
    name="issuer.example",
    url=_URL,
    audiences=("keys",),
    keys=parse_key_set(json.dumps(make_key_set()).encode()),
    is_fetched=True,
)
_NON_ASCII_STRING = "a\ud83d\ude00\u00e9\u2028"
"""In JSON it has the escapes from which a mutation makes lone surrogates and control characters."""
_TRUST = {
    "Effect": "Allow",
    "Principal": {"Federated": _ISSUER.format_arn(ACCOUNT)},
    "Action": "sts:AssumeRoleWithWebIdentity",
    "Condition": {"StringLike": {"issuer.example:aud": "keys", "issuer.example:sub": "repo:acme/*"}},
}
_POLICY = json.dumps(
    {
        "Statement": {
            "Effect": "Deny",
            "Action": "kms:*",
            "Resource": "*",
            "Condition": {"StringEquals": {"aws:userid": _NON_ASCII_STRING}},
        }
    }
)
_seconds = count()
_ED25519 = {"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}

KEY_SEEDS = tuple(
    json.dumps({"keys": [_ED25519 | {"kid": kid}]}).encode() for kid in ("a\U0001f600", "\ud800", _NON_ASCII_STRING)
)
CLAIM_SEEDS = (
    json.dumps({"sub": "repo:acme/\U0001f600", "name": _NON_ASCII_STRING, "groups": ["a", 1], "nbf": 1.5}).encode(),
)
REQUEST_SEEDS = tuple(
    urlencode(form).encode()
    for form in (
        {"Action": "CreateUser", "UserName": "ada", "Tags.member.1.Key": "team", "Tags.member.1.Value": "\u00e9"},
        {"Action": "CreateRole", "RoleName": "app", "AssumeRolePolicyDocument": json.dumps({"Statement": _TRUST})},
        {"Action": "PutRolePolicy", "RoleName": "ci", "PolicyName": "guard", "PolicyDocument": _POLICY},
        {"Action": "CreatePolicy", "PolicyName": "guard", "PolicyDocument": _POLICY, "Description": "\u00e9"},
        {"Action": "UpdateRole", "RoleName": "ci", "MaxSessionDuration": "7200", "Description": "builds"},
    )
)
_FORK = replace(stores.BASE, **stores.change_ada(policies=(stores.NARROWED_POLICY,), boundary=stores.POLICY_WITH_DENY))
STORE_SEEDS = (
    encode_store(stores.BASE),
    encode_store(replace(_FORK, history=None)),
    encode_store(record_change_in_history(stores.BASE, _FORK, _SERVICE.operator.id, 5)),
)


@cache
def _start_service():
    """Return a service with an issuer and a role for it, and the files on its disk."""
    service = IdentityClients()
    service.credentials.save_new_version(replace(service.credentials.current, issuers=(_ISSUER,)))
    service.make_client("iam").create_role(RoleName="ci", AssumeRolePolicyDocument=json.dumps({"Statement": _TRUST}))
    return service, service.disk.snapshot()


def _reset_service():
    service, files = _start_service()
    for name, content in files.items():
        service.disk.write(name, content)
    service.credentials.refresh()
    service.reported.clear()
    return service


def _restart(disk):
    """Do what a service does with its store when it starts."""
    credentials = CredentialStore(disk, _RANDOMNESS)
    are_encryption_keys_up_to_date(
        credentials.keys_and_settings, _SERVICE.operator.id, _DOMAIN.state, {}, DEFAULT_TIME_MS
    )
    for identity in credentials.identities:
        for key in identity.keys:
            credentials.find(key.id, None)


def _send(kind, body, now, *, is_signed):
    service = _reset_service()
    request = make_signed_identity_request(kind, body, service.root if is_signed else None, now=now)
    response = asyncio.run(service.requests.handle(request, now))
    assert response.status < 500, service.reported
    if response.status == 200:
        _restart(service.disk)


def check_fetched_keys(data):
    service, problems = _reset_service(), []

    async def fetch(_url):
        return data

    async def store(url, keys):
        stored = service.credentials.current
        service.credentials.save_new_version(replace(stored, issuers=apply_fetched_keys(stored.issuers, url, keys)))

    async def seek():
        try:
            await IssuerKeyRefresher(
                lambda: service.credentials.keys_and_settings.issuers, fetch, store, problems.append
            ).refresh_on_demand(_URL)
        except PeerUnavailable:
            assert "unexpected" not in problems[0]
        else:
            _restart(service.disk)

    asyncio.run(seek())


def check_signed_claims(data):
    """Check arbitrary claims, which the provider signs so that they pass signature verification."""
    now = DEFAULT_TIME_MS + 1_000 * next(_seconds)  # within every request quota
    try:
        token = make_signed_token({"iss": _URL, "aud": "keys", "exp": now // 1_000 + 60, **json.loads(data)})
    except ValueError, TypeError, RecursionError:
        return
    form = {"RoleArn": f"arn:aws:iam::{ACCOUNT}:role/ci", "RoleSessionName": "ci", "WebIdentityToken": token}
    _send("sts", f"Action=AssumeRoleWithWebIdentity&{urlencode(form)}", now, is_signed=False)


def check_request(data):
    _send("iam", data.decode("latin-1"), DEFAULT_TIME_MS + 1_000 * next(_seconds), is_signed=True)


def check_store_of_other_host(data):
    """Check an arbitrary store that is sealed with the right key, at the same or a higher generation."""
    disk = MemoryDisk(_RANDOMNESS)
    credentials = CredentialStore(disk, _RANDOMNESS)
    credentials.save_new_version(stores.BASE)
    sealed = credentials.file.seal(data, 1 + len(data) % 2)
    before = disk.snapshot()
    try:
        IdentityStoreReconciler(credentials, lambda _merge: None).reconcile_with_host(sealed, None)
    except Refusal:
        assert disk.snapshot() == before
    else:
        _restart(disk)
