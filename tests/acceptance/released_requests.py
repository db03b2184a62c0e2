"""Sends the recorded requests of a released installation: to AWS KMS, AWS IAM or AWS STS, directly or through roles."""

import json
import time
import urllib.request
import xml.etree.ElementTree as ET
from base64 import urlsafe_b64encode
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.crt.auth import CrtSigV4AsymAuth
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, utils

from tests.acceptance.released_kmip import replay_kmip_request
from tests.acceptance.service import Service

API_VERSIONS = {"iam": "2010-05-08", "sts": "2011-06-15"}
TOKEN_LIFETIME_SECONDS = 600

Recorded = Mapping[str, Any]


class ServiceError(Exception):
    """An error response. The argument is its code."""


class Caller(NamedTuple):
    """Signs requests with an access key, or sends them unsigned if it has none."""

    service: Service
    region: str
    credentials: Sequence[str] | None
    uses_sigv4a: bool = False

    def call(self, api: str, operation: str, fields: Recorded) -> dict[str, Any]:
        """Return the response to an operation of ``kms``, ``iam`` or ``sts``; raises ServiceError."""
        if api == "kms":
            target = operation if "." in operation else f"TrentService.{operation}"
            headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target}
            succeeded, body = self._post(api, self.service.endpoint, headers, json.dumps(fields))
            members = json.loads(body or b"{}")
            if not succeeded:
                raise ServiceError(members["__type"].rpartition("#")[2])
            return members
        form = urlencode({"Action": operation, "Version": API_VERSIONS[api], **fields})
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        succeeded, body = self._post(api, self.service.environment["AWS_ENDPOINT_URL_STS"], headers, form)
        document = read_element(ET.fromstring(body))  # noqa: S314 - of our own service
        if not succeeded:
            raise ServiceError(document["Error"][0]["Code"][0])
        return document.get(f"{operation}Result", [{}])[0] or {}

    def assume_role(self, step: Recorded, issuers: Recorded) -> Caller:
        """Return the session of a role. A step that names an issuer presents a fresh token of that issuer."""
        fields = {name: value for name, value in step.items() if name not in {"issuer", "claims"}}
        if "issuer" in step:
            fields["WebIdentityToken"] = issue_token(issuers[step["issuer"]], step["claims"])
        operation = "AssumeRoleWithWebIdentity" if "issuer" in step else "AssumeRole"
        (session,) = self.call("sts", operation, fields)["Credentials"]
        credentials = [session[name][0] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
        return Caller(self.service, self.region, credentials)

    def _post(self, api: str, endpoint: str, headers: dict[str, str], body: str) -> tuple[bool, bytes]:
        request = AWSRequest("POST", f"{endpoint}/", headers, body.encode())
        if self.credentials:
            signer = CrtSigV4AsymAuth if self.uses_sigv4a else SigV4Auth
            signer(Credentials(*self.credentials), api, self.region).add_auth(request)
        prepared = urllib.request.Request(request.url, body.encode(), dict(request.headers))  # noqa: S310 - this host
        try:
            with urllib.request.urlopen(prepared) as response:  # noqa: S310 - this host
                return True, response.read()
        except HTTPError as error:
            with error:
                return False, error.read()


def replay(service: Service, record: Recorded, call: Recorded, fields: Recorded) -> Any:
    """Return today's response to a recorded call, or the code of the first error on the way to it."""
    name = call["by"]
    if call.get("api") == "kmip":
        return replay_kmip_request(service, record["kmip_clients"][name], fields)
    caller = Caller(service, call["region"], record["credentials"].get(name), name in record.get("signers", []))
    try:
        for step in call.get("roles", []):
            caller = caller.assume_role(step, record["issuers"])
        return caller.call(call.get("api", "kms"), call["operation"], fields)
    except ServiceError as error:
        return error.args[0]


def read_element(element: ET.Element) -> Any:
    """Return an element's text, or the lists of its children by name."""
    children: dict[str, list[Any]] = {}
    for child in element:
        children.setdefault(child.tag.rpartition("}")[2], []).append(read_element(child))
    return children or (element.text or "").strip()


def issue_token(issuer: Recorded, claims: Recorded) -> str:
    """Return a JSON Web Token that is signed with the recorded private key of an issuer."""
    now = int(time.time())
    claims = {"email_verified": True, **claims} if "email" in claims else dict(claims)  # earlier releases needed none
    header = {"typ": claims.pop("typ", "JWT"), "alg": issuer["algorithm"], "kid": issuer["kid"]}
    defaults = {"iss": issuer["url"], "aud": issuer["audience"], "iat": now, "exp": now + TOKEN_LIFETIME_SECONDS}
    signed = b".".join(encode_segment(json.dumps(part).encode()) for part in (header, {**defaults, **claims}))
    key: Any = serialization.load_pem_private_key(issuer["private key"].encode(), None)
    match issuer["algorithm"]:
        case "RS256":
            signature = key.sign(signed, padding.PKCS1v15(), hashes.SHA256())
        case "ES256":
            r, s = utils.decode_dss_signature(key.sign(signed, ec.ECDSA(hashes.SHA256())))
            signature = r.to_bytes(32) + s.to_bytes(32)
        case _:
            signature = key.sign(signed)
    return (signed + b"." + encode_segment(signature)).decode()


def encode_segment(content: bytes) -> bytes:
    """Return a segment of a JSON Web Token."""
    return urlsafe_b64encode(content).rstrip(b"=")
