"""Installations of released versions, and their recorded responses (``tests/releases/README.md``)."""

import http.client
import json
import tarfile
import time
import xml.etree.ElementTree as ET
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote, urlencode, urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding

from tests.acceptance.production_hosts import patiently
from tests.acceptance.released_requests import replay
from tests.acceptance.service import Service, keystead, raw_answer

DAY = 86400
OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
OF_HOLDERS = {"DescribeShredding", "DescribeSuspension", "ListKeyMaterials", "DescribePlacement"}
"""Keystead operations whose responses name the security modules, which are replaced in a recovery."""
KEPT_HEADER_PREFIXES = ("access-control-", "cache-control", "content-", "etag", "last-modified", "x-amz-")

Recorded = Mapping[str, Any]
Ask = Callable[..., dict[str, Any]]
"""Calls an operation by name, with its members as keyword arguments."""


class ReleasedInstallation:
    """A copy of a released version's data, and its recorded responses."""

    def __init__(self, archive: Path, folder: Path) -> None:
        """Unpack the archive."""
        with tarfile.open(archive) as packed:
            packed.extraction_filter = lambda member, _: member  # it is our own
            packed.extractall(folder)  # noqa: S202 - likewise
        self.release = archive.parent
        self.folder = folder
        self.data = folder / "data"
        then = json.loads((folder / "expected.json").read_text())
        self.then: dict[str, Any] = of_release_1(then) if "regions" in then else then

    def omit_objects(self) -> None:
        """Run no storage service, and expect no objects."""
        options = [option for option in self.then["options"] if option != "--storage"]
        self.then |= {"options": options, "s3": [], "later_s3": []}

    def caller(self, service: Service, region: str, name: str = "root") -> Ask:
        """Return a function that sends requests with credentials of the released installation."""
        return partial(raw_answer_of, service.endpoint, self.then["credentials"][name], region)


def of_release_1(then: Recorded) -> dict[str, Any]:
    """Convert the record of version 0.1.0 to the format of later records."""

    def call(one: Recorded, operation: str, fields: Recorded, **answer: Any) -> dict[str, Any]:
        told = {"operation": operation, "fields": fields, **answer}
        return {"what": one["what"], "region": one["region"], "by": one.get("by", "root"), **told}

    def decryption(one: Recorded, **answer: Any) -> dict[str, Any]:
        return call(one, "Decrypt", {"CiphertextBlob": one["blob"], **one.get("fields", {})}, **answer)

    def described(one: Recorded, what: str) -> dict[str, Any]:
        return call(one, f"Keystead.Describe{what}", {"KeyId": one["key"]}, answer=one["told"])

    def mac(one: Recorded) -> Recorded:
        return {"KeyId": one["key"], "Message": one["message"], "MacAlgorithm": one["algorithm"]}

    def secret(one: Recorded) -> Recorded:
        return {"KeyId": one["key"], "PublicKey": one["peer"], "KeyAgreementAlgorithm": "ECDH"}

    shredded, suspended = then["shredded"], then["suspended"]
    calls = [
        *(decryption(one, answer={"Plaintext": one["plaintext"]}) for one in then["ciphertexts"]),
        *(call(one, "GenerateMac", mac(one), answer={"Mac": one["mac"]}) for one in then["macs"]),
        *(
            call(one, "DeriveSharedSecret", secret(one), answer={"SharedSecret": one["secret"]})
            for one in then["secrets"]
        ),
        *(call(one, one["operation"], one["fields"], error=one["error"]) for one in then["denied"]),
        *(described(one, "Shredding") for one in shredded),
        *(decryption(one, error="AccessDeniedException") for one in shredded),
        *(described(one, "Suspension") for one in suspended),
        *(decryption(one, error="DisabledException") for one in suspended),
    ]
    later = []
    for one in suspended:
        reinstated = call(one, "Keystead.ReinstateKey", {"KeyId": one["key"]}, answer={}, unlock=one["owner"])
        later += [reinstated, decryption(one, answer={"Plaintext": one["plaintext"]})]
    return {**then, "keys": then["regions"], "calls": calls, "later": later, "commands": [], "s3": [], "options": []}


def raw_answer_of(
    endpoint: str, credentials: tuple[str, ...], region: str, operation: str, **members: object
) -> dict[str, Any]:
    """Return the response to a signed request for an operation; raises HTTPError."""
    target = operation if "." in operation else f"TrentService.{operation}"
    return raw_answer(endpoint, variables_of(credentials, region), target, members)


def variables_of(credentials: tuple[str, ...], region: str) -> dict[str, str]:
    """Return the environment variables that give AWS clients these credentials."""
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    return {"AWS_DEFAULT_REGION": region, **dict(zip(names, credentials, strict=False))}


def done(*arguments: object) -> str:
    """Return the output of a command, which must succeed."""
    ended = keystead(*map(str, arguments))
    assert ended.returncode == 0, (arguments, ended.stdout, ended.stderr)
    return ended.stdout


def answer_or_error(ask: Ask, operation: str, **members: object) -> Any:
    """Return the service's response, or its error code."""
    try:
        return ask(operation, **members)
    except HTTPError as error:
        with error:
            return str(json.loads(error.read())["__type"]).rpartition("#")[2]


def listed(ask: Ask, operation: str, member: str, **members: object) -> Any:
    """Return all pages of a list, or the name of the error."""
    entries: list[Any] = []
    more: dict[str, Any] = {}
    while True:
        page = answer_or_error(ask, operation, **members, **more)
        if isinstance(page, str):
            return page
        entries += page[member]
        if not page["Truncated"]:
            return entries
        more = {"Marker": page["NextMarker"]}


def told_of(ask: Ask, key: str, then: Recorded) -> dict[str, Any]:
    """Return the current values of everything that was recorded about a key."""
    aliases = listed(ask, "ListAliases", "Aliases", KeyId=key)
    tags = listed(ask, "ListResourceTags", "Tags", KeyId=key)
    rotations = listed(ask, "ListKeyRotations", "Rotations", KeyId=key)
    status = answer_or_error(ask, "GetKeyRotationStatus", KeyId=key)
    now = {
        "metadata": ask("DescribeKey", KeyId=key)["KeyMetadata"],
        "aliases": sorted(f"{alias['AliasName']} {alias['AliasArn']}" for alias in aliases),
        "policy": json.loads(ask("GetKeyPolicy", KeyId=key, PolicyName="default")["Policy"]),
        "grants": sorted(listed(ask, "ListGrants", "Grants", KeyId=key), key=lambda grant: grant["GrantId"]),
        "tags": tags if isinstance(tags, str) else sorted([tag["TagKey"], tag["TagValue"]] for tag in tags),
        "rotations": rotations,
        # Version 0.1.0's record has the error of either of the two.
        "rotation": rotations if isinstance(then.get("rotation"), str) and isinstance(status, dict) else status,
    }
    if "materials" in then:
        materials = listed(ask, "Keystead.ListKeyMaterials", "Materials", KeyId=key)
        now["materials"] = materials
    if "public" in then:
        public = answer_or_error(ask, "GetPublicKey", KeyId=key)
        now["public"] = public if isinstance(public, str) else public["PublicKey"]
    return now


def differences(then: Any, now: Any, place: str = "") -> Iterator[str]:
    """Yield what is missing or has changed; new members are allowed."""
    if isinstance(then, dict) and isinstance(now, dict):
        for name, value in then.items():
            yield from differences(value, now.get(name), f"{place}/{name}")
    elif isinstance(then, list) and isinstance(now, list) and len(then) == len(now):
        for number, (before, after) in enumerate(zip(then, now, strict=True)):
            yield from differences(before, after, f"{place}/{number}")
    elif then != now:
        yield f"{place} was {then!r:.200} and is {now!r:.200}"


def is_due(then: Recorded) -> bool:
    """Whether a key has since reached a date of deletion, expiry, shredding or rotation."""
    metadata, rotation = then["metadata"], then.get("rotation")
    dates = [metadata[name] for name in ("DeletionDate", "ValidTo") if name in metadata]
    dates += [then["RuleDueDate"]] if "RuleDueDate" in then else []
    if isinstance(rotation, dict) and rotation["KeyRotationEnabled"]:
        rotated = [one["RotationDate"] for one in then["rotations"]]
        dates.append(max([metadata["CreationDate"], *rotated]) + rotation["RotationPeriodInDays"] * DAY)
    return min(dates, default=float("inf")) < time.time()


def assert_keys_are_unchanged(released: ReleasedInstallation, service: Service, *, by_new_modules: bool) -> None:
    """Assert that each account has the same keys, with all their metadata."""
    for region, accounts in released.then["keys"].items():
        for name, keys in accounts.items():
            ask = released.caller(service, region, name)
            lasting = {key: then for key, then in keys.items() if not is_due(then)}
            now = {key: told_of(ask, key, then) for key, then in lasting.items()}
            changed = {"materials"} if by_new_modules else set()
            kept = {key: {what: told for what, told in then.items() if what not in {"RuleDueDate", *changed}}
                    for key, then in lasting.items()}  # fmt: skip
            assert list(differences(kept, now, region)) == []
            assert {entry["KeyId"] for entry in listed(ask, "ListKeys", "Keys")} <= keys.keys()


def unlocked(released: ReleasedInstallation, service: Service, one: Recorded) -> dict[str, str]:
    """Return the member that proves ownership of a suspended key; empty for other requests."""
    if "unlock" not in one:
        return {}
    ask = released.caller(service, one["region"], one["by"])
    lock = b64decode(ask("Keystead.DescribeSuspension", KeyId=one["fields"]["KeyId"])["Lock"])
    owner: Any = serialization.load_pem_private_key(one["unlock"].encode(), None)
    return {"LockKey": b64encode(owner.decrypt(lock, OAEP)).decode()}


def assert_calls_are_answered(released: ReleasedInstallation, service: Service, calls: list[Recorded]) -> None:
    """Assert that each request gets the recorded response or error."""
    ended = {name for name, end in released.then.get("sessions", {}).items() if end < time.time()}
    for one in calls:
        now = replay(service, released.then, one, {**one["fields"], **unlocked(released, service, one)})
        then = "ExpiredTokenException" if one["by"] in ended else one.get("error") or one["answer"]
        assert list(differences(then, now, one["what"])) == []


def assert_signatures_verify(released: ReleasedInstallation, service: Service) -> None:
    """Assert that both the recorded signatures and new ones verify."""
    for one in released.then["signatures"]:
        members = {"KeyId": one["key"], "Message": one["message"], "SigningAlgorithm": one["algorithm"]}
        ask = released.caller(service, one["region"])
        for signature in (one["signature"], ask("Sign", **members)["Signature"]):
            assert ask("Verify", Signature=signature, **members)["SignatureValid"], one["what"]


def assert_commands_tell_the_same(released: ReleasedInstallation) -> None:
    """Assert that the ``--json`` output contains everything that was recorded."""
    for one in released.then["commands"]:
        ended = keystead(*one["arguments"], "--data", str(released.data))
        assert ended.returncode in one["ok"], ended.stderr
        assert list(differences(one["told"], json.loads(ended.stdout), one["what"])) == []


def stored(service: Service, credentials: tuple[str, ...] | None, region: str, one: Recorded) -> dict[str, Any]:
    """Send a recorded S3 request, and return its response without the request's date and IDs."""
    endpoint = service.environment["AWS_ENDPOINT_URL_S3"]
    target = quote(one["path"], "/-_.~") + (f"?{urlencode(one['query'], quote_via=quote)}" if one["query"] else "")
    body = one.get("body", "").encode()
    request = AWSRequest(one["method"], endpoint + target, one["headers"], body)
    request.headers["X-Amz-Content-SHA256"] = sha256(body).hexdigest()
    if credentials:
        S3SigV4Auth(Credentials(*credentials), "s3", region).add_auth(request)
    connection = http.client.HTTPConnection(urlsplit(endpoint).netloc, timeout=60)
    try:
        connection.request(one["method"], target, body, dict(request.headers))
        answer = connection.getresponse()
        content = answer.read()
    finally:
        connection.close()
    headers = {name.lower(): value for name, value in answer.getheaders()}
    told: dict[str, Any] = {"status": answer.status, "headers": {k: v for k, v in headers.items() if is_kept(k)}}
    told["metadata"] = sorted(name for name in headers if name.startswith("x-amz-meta-"))
    if "xml" in headers.get("content-type", "") and content.startswith(b"<"):
        told["texts"] = list(texts_of(ET.fromstring(content)))  # noqa: S314 - of our own service
    elif content.startswith(b"{"):
        told["json"] = json.loads(content)
    else:
        told |= {"size": len(content), "sha256": sha256(content).hexdigest()}
    return told


def is_kept(header: str) -> bool:
    """Whether a response header describes the object."""
    return header.startswith(KEPT_HEADER_PREFIXES) and header not in {"x-amz-request-id", "x-amz-id-2"}


def texts_of(element: ET.Element, above: str = "") -> Iterator[str]:
    """Yield each text node of a document with its element path."""
    path = f"{above}/{element.tag.rpartition('}')[2]}"
    text = (element.text or "").strip()
    if text and not path.endswith(("RequestId", "HostId")):
        yield f"{path}: {text}"
    for child in element:
        yield from texts_of(child, path)


def assert_objects_are_unchanged(released: ReleasedInstallation, service: Service) -> None:
    """Assert that each S3 request gets the recorded response; new elements are allowed."""
    for one in [*released.then["s3"], *released.then.get("later_s3", [])]:
        now = stored(service, released.then["credentials"].get(one["by"]), one["region"], one)
        # Messages for people may change.
        gone = {text for text in one["told"].get("texts", []) if "/Error/Message: " not in text}
        gone -= set(now.get("texts", []))
        others = {name: told for name, told in one["told"].items() if name != "texts"}
        wrong = [*gone, *differences(others, now, one["what"])]
        assert wrong == [], (one["what"], wrong)


def look_up_events(ask: Ask, fields: Recorded) -> dict[str, Any]:
    """Return the events of all pages by id; fails while the event reader has not caught up."""
    events: dict[str, Any] = {}
    continuation: dict[str, str] = {}
    while True:
        page = ask("Keystead.LookupEvents", **fields, **continuation)
        assert not page.get("ModulesAway")
        for event in page["Events"]:
            events[event["EventId"]] = {**event, "CloudTrailEvent": json.loads(event["CloudTrailEvent"])}
        if "NextToken" not in page:
            return events
        continuation = {"NextToken": page["NextToken"]}


def assert_events_are_found(released: ReleasedInstallation, service: Service) -> None:
    """Each recorded lookup finds the same events, and no others."""
    for lookup in released.then.get("lookups", []):
        ask = released.caller(service, lookup["region"], lookup["by"])
        found = patiently(partial(look_up_events, ask, lookup["fields"]))
        expected = {event_id: released.then["events"][lookup["by"]][event_id] for event_id in lookup["ids"]}
        assert found.keys() == expected.keys(), lookup["what"]
        assert list(differences(expected, found, lookup["what"])) == []


def assert_complete(released: ReleasedInstallation, service: Service, *, by_new_modules: bool = False) -> None:
    """Compare the service with what was recorded of the installation."""

    def matters(one: Recorded) -> bool:
        return not by_new_modules or one["operation"].removeprefix("Keystead.") not in OF_HOLDERS

    assert_keys_are_unchanged(released, service, by_new_modules=by_new_modules)
    assert_calls_are_answered(released, service, [one for one in released.then["calls"] if matters(one)])
    assert_signatures_verify(released, service)
    assert_events_are_found(released, service)
    assert_objects_are_unchanged(released, service)
    if not by_new_modules:
        assert_commands_tell_the_same(released)
    assert_calls_are_answered(released, service, released.then["later"])
    ask = released.caller(service, next(iter(released.then["keys"])))
    key = ask("CreateKey")["KeyMetadata"]["KeyId"]
    blob = ask("Encrypt", KeyId=key, Plaintext="bmV3")["CiphertextBlob"]
    assert ask("Decrypt", CiphertextBlob=blob)["Plaintext"] == "bmV3"


def assert_audit_trails_are_intact(released: ReleasedInstallation) -> None:
    """Assert that the audit trails contain the recorded events and lead to the recorded heads."""
    archive = released.folder / "archive"
    archived = ["--archive", archive] if archive.is_dir() else []
    heads = [argument for head in released.then["heads"] for argument in ("--head", head)]
    done("audit", "verify", "--data", released.data, *archived, *heads)
    audited = released.then.get("audited", {"lines": []})
    chosen = [argument for name in ("key", "until") if name in audited for argument in (f"--{name}", audited[name])]
    events = done("audit", "show", "--data", released.data, *archived, *chosen) if audited["lines"] else ""
    assert set(audited["lines"]) <= set(events.splitlines())
