"""Sends one request under a Deny, and observes which protected effects the caller gets."""

import asyncio
import json
from base64 import b64encode
from collections.abc import Sequence
from enum import Enum, auto
from functools import cached_property
from itertools import count
from typing import NamedTuple

from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.identities.principals import Identity, add_access_key, put_identity
from keystead.core.identities.session import StsSession
from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import CipherMode, Tag
from keystead.core.kmip.constants import Operation as KmipOperation
from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import COPY_SOURCE_HEADER
from keystead.core.objects.operations import OPERATIONS as S3_OPERATIONS
from keystead.core.protocols.aws_json.kmip import CREATE_KMIP_OBJECTS_OPERATION, KMIP_OPERATIONS
from keystead.identifiers import key_arn
from tests import kmip_messages as kmip
from tests.simulators.modules import ACCOUNT
from tests.simulators.regions import NEAR
from tests.unit.access import kmip_requests
from tests.unit.access.installation import KMIP_CLIENT, USER, replace_policies
from tests.unit.access.kms_requests import PREREQUISITES, Case
from tests.unit.services.authentication.storage_authentication import OWNER
from tests.unit.services.storage.guarded_requests import build_request, run_guarded
from tests.unit.services.storage.installation import change_stored_headers

SECRET = b"attack at dawn!!"
"""The plaintext, the value of a KMIP object, and the content of an object. It fills one AES block."""
LABEL = "Confidential"
"""Occurs in descriptions, policies, tags and attributes."""
ALLOW_ALL = {"Effect": "Allow", "Action": ["*", "keystead:DescribeDomain"], "Resource": "*"}
_NUMBERS = count()


class Effect(Enum):
    PLAINTEXT = auto()
    KEY_END = auto()
    """The key or some of its material is disabled, destroyed, or due to be."""
    KEY_POLICY = auto()
    KEY_METADATA = auto()
    CONTENT = auto()
    OBJECT_END = auto()
    BUCKET_POLICY = auto()
    OBJECT_METADATA = auto()
    TAGS_AND_LOCKS = auto()


class Denial(NamedTuple):
    """The actions that one kind of policy denies. The caller may do everything else."""

    kind: str = ""
    actions: Sequence[str] = ()

    def list_statements(self, kind, resource, **members):
        """Return the Deny if it is in this kind of policy."""
        deny = {"Effect": "Deny", "Action": self.actions, "Resource": resource, **members}
        return [deny] if kind == self.kind else []

    def format_policy(self, kind, resource):
        return format_policy(ALLOW_ALL, *self.list_statements(kind, resource))


def format_policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def create_caller(credentials, account, now, identity_policy, session_policy=None):
    """Return the access key of a new user. With a session policy, return a session of a new role instead."""
    kind, id_prefix, key_prefix = ("role", "AROA", "ASIA") if session_policy else ("user", "AIDA", "AKIA")
    arn = f"arn:aws:iam::{account}:{kind}/caller-{next(_NUMBERS)}"
    identity = Identity(arn, credentials.generate_id(id_prefix), (identity_policy,))
    identities, key = put_identity(credentials.identities, identity), credentials.generate_access_key(key_prefix)
    if session_policy is None:
        credentials.replace_identities(add_access_key(identities, arn, key))
        return Credentials(key.id, key.secret.decode())
    credentials.replace_identities(identities)
    times = {"issued": now, "expires": now + 900_000}
    session = StsSession(
        key=key, arn=arn, unique_id=identity.unique_id, name="job", policies=(session_policy,), **times
    )
    return Credentials(key.id, key.secret.decode(), credentials.create_session_token(session))


def create_denied_caller(credentials, account, now, denial, resource):
    session_policy = denial.format_policy("session", resource) if denial.kind == "session" else None
    return create_caller(credentials, account, now, denial.format_policy("identity", resource), session_policy)


class CaseWithSecret(Case):
    """Its ciphertext and its KMIP object contain the secret."""

    @cached_property
    def ciphertext(self):
        return self._installation.run("Encrypt", KeyId=self.key, Plaintext=SECRET)["CiphertextBlob"]

    def build(self, operation):
        members = super().build(operation)
        if operation == CREATE_KMIP_OBJECTS_OPERATION != self._operation:
            members["Objects"] = [{"Attributes": LABEL.encode(), "Value": SECRET}]
        elif operation == "ReEncrypt":
            members["DestinationKeyId"] = self._installation.run("CreateKey")["KeyMetadata"]["Arn"]
        elif operation == "Keystead.SearchKeys":
            members["Text"] = self.key
        elif operation == "Tagging.GetResources":
            members["ResourceARNList"] = [self.key]
        return members


class KeyObserver:
    """Observes requests to KMS and KMIP, as a second user whom no policy denies anything."""

    def __init__(self, installation):
        self._installation = installation
        self._now = installation.clock.now()
        self._access_key = create_caller(installation.credentials, ACCOUNT, self._now, format_policy(ALLOW_ALL))
        self._arn = installation.credentials.find(self._access_key.access_key, None).holder.principal

    def observe_kms_request(self, operation, denial):
        installation = self._installation
        case = CaseWithSecret(installation, operation)
        arn = self._label_key(case.key)
        if operation in PREREQUISITES:
            case.run(PREREQUISITES[operation])
            assert installation.settle()
        members = case.build(operation)
        if operation in KMIP_OPERATIONS:
            return self._observe_client(
                arn, denial, lambda: installation.send_with_certificate(operation, members, KMIP_CLIENT)
            )
        caller = create_denied_caller(installation.credentials, ACCOUNT, self._now, denial, arn)

        def send():
            response = installation.send_with_access_key(operation, members, caller)
            assert denial.kind or "__type" not in response, response
            return [response, *self._follow_ciphertext(response, caller, arn)]

        return self._observe(arn, denial, send)

    def observe_kmip_request(self, name, denial):
        operation = KmipOperation[name]
        block = replace(kmip.AES_256, length=128)
        registration = kmip.make_register_item(block, SECRET, kmip.make_attribute("x-team", LABEL))
        key = kmip_requests.send(self._installation, registration).payload.require(Tag.UNIQUE_IDENTIFIER)
        item = kmip_requests.build_request(self._installation, operation, key)
        if operation is KmipOperation.DECRYPT:
            cipher = kmip.make_cipher_parameters(CipherMode.ECB)
            plaintext = ttlv.build_byte_string_item(Tag.DATA, SECRET)
            encrypted = kmip_requests.send(
                self._installation, kmip.make_batch_item(KmipOperation.ENCRYPT, key, cipher, plaintext)
            )
            item = kmip.make_batch_item(operation, key, cipher, encrypted.payload.require(Tag.DATA))

        def send():
            response = asyncio.run(self._installation.kmip.respond(KMIP_CLIENT, kmip.encode_request(item)))
            assert denial.kind or kmip.decode_response(response)[1][0].reason is None
            return response

        return self._observe_client(self._label_key(key.as_text()), denial, send)

    def _observe_client(self, arn, denial, send):
        with replace_policies(self._installation.credentials, USER, (denial.format_policy("identity", arn),)):
            return self._observe(arn, denial, send)

    def _observe(self, arn, denial, send):
        allow = {"Sid": LABEL, **ALLOW_ALL, "Principal": {"AWS": ACCOUNT}}
        others = {"Principal": "*", "Condition": {"ArnNotEquals": {"aws:PrincipalArn": self._arn}}}
        policy = format_policy(allow, *denial.list_statements("key", arn, **others))
        assert self._send("PutKeyPolicy", KeyId=arn, Policy=policy) == {}
        policy_before, endings_before = self._read_policy(arn), self._list_endings(arn)
        learned = str(send())
        observed = {
            Effect.PLAINTEXT: _contains(learned, SECRET),
            Effect.KEY_METADATA: _contains(learned, LABEL.encode()),
            Effect.KEY_END: not self._list_endings(arn) <= endings_before,
            Effect.KEY_POLICY: self._read_policy(arn) not in (policy_before, None),
        }
        return {effect for effect, is_observed in observed.items() if is_observed}

    def _send(self, operation, **members):
        return self._installation.send_with_access_key(operation, members, self._access_key)

    def _label_key(self, key):
        arn = key if key.startswith("arn:") else key_arn(NEAR, ACCOUNT, key)
        assert self._send("UpdateKeyDescription", KeyId=arn, Description=LABEL) == {}
        assert self._send("TagResource", KeyId=arn, Tags=[{"TagKey": "label", "TagValue": LABEL}]) == {}
        return arn

    def _follow_ciphertext(self, response, caller, arn):
        """Yield what the caller learns from a ciphertext that was moved to another key, and from that key."""
        (result,) = response.get("Items", [response])
        key = response.get("NewKeyId") or response.get("KeyId")
        if "CiphertextBlob" in result and key != arn:
            send = self._installation.send_with_access_key
            yield send("Decrypt", {"CiphertextBlob": result["CiphertextBlob"]}, caller)
            for operation in ("DescribeKey", "GetKeyPolicy", "ListResourceTags"):
                yield send(operation, {"KeyId": key}, caller)

    def _read_policy(self, arn):
        return self._send("GetKeyPolicy", KeyId=arn).get("Policy")

    def _list_endings(self, arn):
        """Return every sign that the key or some of its material is disabled, destroyed, or due to be."""
        metadata = self._send("DescribeKey", KeyId=arn).get("KeyMetadata")
        if metadata is None:
            return {"missing"}
        materials = self._send("Keystead.ListKeyMaterials", KeyId=arn).get("Materials", [])
        signs = {
            "not enabled": metadata["KeyState"] not in ("Enabled", "Updating"),
            "due": "DueDate" in self._send("Keystead.DescribeShredding", KeyId=arn),
            "handed over": self._send("Keystead.DescribeSuspension", KeyId=arn).get("IsConfirmed"),
            "material ended": any(material["MaterialStatus"].startswith("END") for material in materials),
        }
        return {sign for sign, is_present in signs.items() if is_present}


def _contains(learned, value):
    return value.decode() in learned or b64encode(value).decode() in learned


_S3_RESOURCES = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/secret"]
_LOCK_HEADERS = {
    "x-amz-object-lock-mode": "GOVERNANCE",
    "x-amz-object-lock-retain-until-date": "2001-01-01T00:00:00Z",
    "x-amz-object-lock-legal-hold": "OFF",
}
_SIGNS_OF_TAGS_AND_LOCKS = ("x-amz-tagging-count", "x-amz-object-lock", "Tagged", *_LOCK_HEADERS.values())


def observe_s3_request(name, denial):
    """Return the effects of an operation on an unversioned object, with and without the version ID ``null``."""
    (route,) = [route for route, operation in S3_OPERATIONS.items() if operation.name == name]
    takes_version = "versionId" in S3_OPERATIONS[route].parameters or route[2] in ("copy", "copy part", "delete")
    effects = set()
    for version in ("", "null") if takes_version else ("",):

        async def scenario(one, version=version):
            effects.update(await _observe_s3_request(one, _build_s3_request(route, version), denial))

        run_guarded(scenario)
    return effects


def _build_s3_request(route, version):
    method, target, headers, body = build_request(route, "secret")
    query = f"versionId={version}" if version else ""
    if COPY_SOURCE_HEADER in headers:  # to the object that has an upload
        source = f"bucket/secret?{query}".rstrip("?")
        return method, target.replace("secret", "old"), {COPY_SOURCE_HEADER: source}, body
    if route[2] == "delete":
        body = encode_document("Delete", {"Object": {"Key": "secret", **({"VersionId": version} if version else {})}})
    elif route[1:] == ("PUT", "policy"):
        body = _format_bucket_policy(Denial(), Sid="Changed")
    elif query:
        target += f"&{query}" if "?" in target else f"?{query}"
    return method, target, headers, body


def _format_bucket_policy(denial, **members):
    principal = {"Principal": {"AWS": OWNER}}
    allow = {"Effect": "Allow", "Action": "s3:*", "Resource": _S3_RESOURCES, **principal, **members}
    return format_policy(allow, *denial.list_statements("bucket", _S3_RESOURCES, **principal)).encode()


async def _observe_s3_request(one, request, denial):
    default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": one.first}
    rule = encode_document(
        "ServerSideEncryptionConfiguration", {"Rule": {"ApplyServerSideEncryptionByDefault": default}}
    )
    assert (await one.call_as(one.root, "PUT", "/bucket?encryption", None, rule)).status == 200
    described = {"x-amz-meta-label": LABEL, "x-amz-tagging": "Tagged=yes"}
    assert (await one.call_as(one.root, "PUT", "/bucket/secret", described, SECRET)).status == 200
    change_stored_headers(one, "bucket/secret", _LOCK_HEADERS)
    assert (await one.call_as(one.root, "PUT", "/bucket?policy", None, _format_bucket_policy(denial))).status < 300
    caller = create_denied_caller(one.authentication.credentials, OWNER, one.now, denial, _S3_RESOURCES)
    stored = one.store.entries
    content_before = stored["bucket/secret"].content

    async def read_policy():
        return (await one.call_as(one.root, "GET", "/bucket?policy")).content

    policy_before = await read_policy()
    response = await one.call_as(caller, *request)
    responses = [response]
    is_copy = COPY_SOURCE_HEADER in request[2] and response.status == 200
    is_part_copy = is_copy and "uploadId" in request[1]
    if is_copy and not is_part_copy:
        responses.append(await one.call_as(caller, "GET", "/bucket/old"))
    learned = str(responses)
    observed = {
        Effect.CONTENT: _contains(learned, SECRET) or is_part_copy,
        Effect.OBJECT_METADATA: LABEL in learned,
        Effect.TAGS_AND_LOCKS: any(sign in learned for sign in _SIGNS_OF_TAGS_AND_LOCKS),
        Effect.OBJECT_END: "bucket/secret" not in stored or stored["bucket/secret"].content != content_before,
        Effect.BUCKET_POLICY: await read_policy() != policy_before,
    }
    return {effect for effect, is_observed in observed.items() if is_observed}
