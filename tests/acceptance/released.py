"""Installations of released versions, and their recorded responses (``tests/releases/README.md``)."""

import http.client
import json
import re
import tarfile
import time
import xml.etree.ElementTree as ET
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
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
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from keystead.backup.state.clones import MACHINES_FILE
from keystead.backup.state.origin import identify_origin
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.released_requests import read_element, replay
from tests.acceptance.service import Service, run_keystead_command, running_keystead, send_raw_request
from tests.postgresql import running_server

FOLDER_PLACEHOLDER = "/RELEASE-FOLDER"
MACHINE_PLACEHOLDER = "MACHINE-DIGEST"
FILES_WITH_PLACEHOLDER = (
    "coordinator/continuous-backup.*",
    "coordinator/earlier-backups",
    "coordinator/full-backups/catalog",
    "coordinator/full-backups/comparison",
    "coordinator/place.json",
    "backup-writer/keys",
    "backup-writer/unfinished-change",
    "run/*.json",
    "run/*.toml",
    ".*.acknowledged.json",
)
AGE_CHUNK_BYTES = 65536
DAY_SECONDS = 86400
OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
OPERATIONS_NAMING_MODULES = {"DescribeShredding", "DescribeSuspension", "ListKeyMaterials", "DescribePlacement"}
"""Keystead operations whose responses name the security modules, which are replaced in a recovery."""
CORRECTED_VALUES = [("PermissionsBoundaryPolicy", "Policy")]  # recorded and current; the upgrade guide lists each
_SENTENCE_PATH_PATTERN = re.compile(r"/(state/[a-z ]+|domain_keys|holders|limits|warnings)/\d+$|/trouble$")
"""The members of ``--json`` output that are text for people."""
_FACT_PATTERN = re.compile(r"[\w+/=-]*\d[\w+/=-]*")
"""Words with a digit: IDs, fingerprints, versions and names of modules."""
COMPARED_HEADER_PREFIXES = (
    "access-control-",
    "cache-control",
    "content-",
    "etag",
    "expires",
    "last-modified",
    "x-amz-",
)

Recorded = Mapping[str, Any]
OperationCaller = Callable[..., dict[str, Any]]
"""Calls an operation by name, with its members as keyword arguments."""


class ReleasedInstallation:
    """A copy of a released version's data, and its recorded responses."""

    def __init__(self, archive: Path, folder: Path) -> None:
        """Unpack the archive."""
        with tarfile.open(archive) as packed:
            packed.extraction_filter = lambda member, _: member  # it is our own
            packed.extractall(folder)  # noqa: S202 - likewise
        self.archive = archive
        self.release = archive.parent
        self.folder = folder
        self.data = folder / "data"
        for pattern in FILES_WITH_PLACEHOLDER:
            for file in folder.rglob(pattern):
                file.write_bytes(file.read_bytes().replace(FOLDER_PLACEHOLDER.encode(), bytes(folder)))
        machine = identify_origin(self.data).machine
        for file in folder.rglob(f"domain/{MACHINES_FILE}"):  # or the data would be a clone
            text = file.read_text().replace(MACHINE_PLACEHOLDER, sha256(machine.encode()).hexdigest())
            file.write_text(text if machine else text.replace("permanent", ""))
        then = json.loads((folder / "expected.json").read_text().replace(FOLDER_PLACEHOLDER, str(folder)))
        self.then: dict[str, Any] = convert_first_release_record(then) if "regions" in then else then
        for backup in then.get("opened_backups", []):
            encrypt_opened_backup(folder, backup)

    def omit_objects(self) -> None:
        """Run no storage service, and expect no objects."""
        options = [option for option in self.then["options"] if option != "--storage"]
        self.then |= {"options": options, "s3": [], "later_s3": []}
        if (last_options := self.data / "run/options").exists():  # which the migration keeps
            last_options.write_text(re.sub(r"--storage\S*", "", last_options.read_text()))

    def omit_usage(self) -> None:
        """Expect no events and no times of last use."""
        self.then |= {"lookups": [], "counts": [], "last_used": []}

    def make_caller(self, service: Service, region: str, name: str = "root") -> OperationCaller:
        """Return a function that sends requests with credentials of the released installation."""
        return partial(call_operation, service.endpoint, self.then["credentials"][name], region)


@contextmanager
def run_service(
    released: ReleasedInstallation, data: Path | None = None, environment: Mapping[str, str] | None = None
) -> Iterator[Service]:
    """Run a service on the installation's data, or on that which was made of it."""
    options = released.then["options"]
    free_port = ("--storage-port", "0") if "--storage" in options else ()  # tests run side by side
    with running_keystead(data or released.data, *options, *free_port, environment=environment) as service:
        yield service


@contextmanager
def run_database(released: ReleasedInstallation) -> Iterator[None]:
    """Run PostgreSQL with the installation's dump."""
    with running_server() as server:
        database = server.create_database()
        server.load(database, released.folder / "dump.sql")
        installation = released.data / "installation.toml"
        text = installation.read_text().replace("/keystead?host=FOLDER", f"/{database}?host={server.directory}")
        installation.write_text(text)
        yield


def encrypt_opened_backup(folder: Path, backup: Recorded) -> None:
    """Recreate the exact bytes of an age file, whose payload the archive has in the clear so that it compresses."""
    opened = folder / f"{backup['file']}.opened"
    content = opened.read_bytes()
    cipher = ChaCha20Poly1305(bytes.fromhex(backup["payload_key"]))
    offsets = range(backup["payload_offset"], len(content), AGE_CHUNK_BYTES)
    original = content[: offsets[0]]
    for number, offset in enumerate(offsets):
        nonce = number.to_bytes(11) + bytes([offset == offsets[-1]])
        original += cipher.encrypt(nonce, content[offset : offset + AGE_CHUNK_BYTES], None)
    assert sha256(original).hexdigest() == backup["sha256"]
    opened.rename(folder / backup["file"]).write_bytes(original)


def convert_first_release_record(then: Recorded) -> dict[str, Any]:
    """Convert the record of version 0.1.0 to the format of later records."""

    def call(entry: Recorded, operation: str, fields: Recorded, **answer: Any) -> dict[str, Any]:
        details = {"operation": operation, "fields": fields, **answer}
        return {"what": entry["what"], "region": entry["region"], "by": entry.get("by", "root"), **details}

    def decryption(entry: Recorded, **answer: Any) -> dict[str, Any]:
        return call(entry, "Decrypt", {"CiphertextBlob": entry["blob"], **entry.get("fields", {})}, **answer)

    def described(entry: Recorded, what: str) -> dict[str, Any]:
        return call(entry, f"Keystead.Describe{what}", {"KeyId": entry["key"]}, answer=entry["told"])

    def mac(entry: Recorded) -> Recorded:
        return {"KeyId": entry["key"], "Message": entry["message"], "MacAlgorithm": entry["algorithm"]}

    def secret(entry: Recorded) -> Recorded:
        return {"KeyId": entry["key"], "PublicKey": entry["peer"], "KeyAgreementAlgorithm": "ECDH"}

    shredded, suspended = then["shredded"], then["suspended"]
    calls = [
        *(decryption(entry, answer={"Plaintext": entry["plaintext"]}) for entry in then["ciphertexts"]),
        *(call(entry, "GenerateMac", mac(entry), answer={"Mac": entry["mac"]}) for entry in then["macs"]),
        *(
            call(entry, "DeriveSharedSecret", secret(entry), answer={"SharedSecret": entry["secret"]})
            for entry in then["secrets"]
        ),
        *(call(entry, entry["operation"], entry["fields"], error=entry["error"]) for entry in then["denied"]),
        *(described(entry, "Shredding") for entry in shredded),
        *(decryption(entry, error="AccessDeniedException") for entry in shredded),
        *(described(entry, "Suspension") for entry in suspended),
        *(decryption(entry, error="DisabledException") for entry in suspended),
    ]
    later = []
    for entry in suspended:
        reinstated = call(entry, "Keystead.ReinstateKey", {"KeyId": entry["key"]}, answer={}, unlock=entry["owner"])
        later += [reinstated, decryption(entry, answer={"Plaintext": entry["plaintext"]})]
    return {**then, "keys": then["regions"], "calls": calls, "later": later, "commands": [], "s3": [], "options": []}


def call_operation(
    endpoint: str, credentials: tuple[str, ...], region: str, operation: str, **members: object
) -> dict[str, Any]:
    """Return the response to a signed request for an operation; raises HTTPError."""
    target = operation if "." in operation else f"TrentService.{operation}"
    return send_raw_request(endpoint, make_aws_environment(credentials, region), target, members)


def make_aws_environment(credentials: tuple[str, ...], region: str) -> dict[str, str]:
    """Return the environment variables that give AWS clients these credentials."""
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    return {"AWS_DEFAULT_REGION": region, **dict(zip(names, credentials, strict=False))}


def run_successfully(*arguments: object) -> str:
    """Return the output of a command, which must succeed."""
    ended = run_keystead_command(*map(str, arguments))
    assert ended.returncode == 0, (arguments, ended.stdout, ended.stderr)
    return ended.stdout


def call_or_get_error(call_api: OperationCaller, operation: str, **members: object) -> Any:
    """Return the service's response, or its error code."""
    try:
        return call_api(operation, **members)
    except HTTPError as error:
        with error:
            return str(json.loads(error.read())["__type"]).rpartition("#")[2]


def list_all_pages(call_api: OperationCaller, operation: str, member: str, **members: object) -> Any:
    """Return all pages of a list, or the name of the error."""
    entries: list[Any] = []
    more: dict[str, Any] = {}
    while True:
        page = call_or_get_error(call_api, operation, **members, **more)
        if isinstance(page, str):
            return page
        entries += page[member]
        if not page["Truncated"]:
            return entries
        more = {"Marker": page["NextMarker"]}


def describe_key_state(call_api: OperationCaller, key: str, then: Recorded) -> dict[str, Any]:
    """Return the current values of everything that was recorded about a key."""
    aliases = list_all_pages(call_api, "ListAliases", "Aliases", KeyId=key)
    assert isinstance(aliases, list), (key, aliases)
    tags = list_all_pages(call_api, "ListResourceTags", "Tags", KeyId=key)
    rotations = list_all_pages(call_api, "ListKeyRotations", "Rotations", KeyId=key)
    status = call_or_get_error(call_api, "GetKeyRotationStatus", KeyId=key)
    if isinstance(status, dict):  # versions up to 0.3.0 returned the key id instead of the ARN
        status["KeyId"] = status["KeyId"].rpartition("/")[2]
    now = {
        "metadata": call_api("DescribeKey", KeyId=key)["KeyMetadata"],
        "aliases": sorted(f"{alias['AliasName']} {alias['AliasArn']}" for alias in aliases),
        "policy": json.loads(call_api("GetKeyPolicy", KeyId=key, PolicyName="default")["Policy"]),
        "grants": sorted(
            list_all_pages(call_api, "ListGrants", "Grants", KeyId=key), key=lambda grant: grant["GrantId"]
        ),
        "tags": tags if isinstance(tags, str) else sorted([tag["TagKey"], tag["TagValue"]] for tag in tags),
        "rotations": rotations,
        # Version 0.1.0's record has the error of either of the two.
        "rotation": rotations if isinstance(then.get("rotation"), str) and isinstance(status, dict) else status,
    }
    if "materials" in then:
        materials = list_all_pages(call_api, "Keystead.ListKeyMaterials", "Materials", KeyId=key)
        now["materials"] = materials
    if "public" in then:
        public = call_or_get_error(call_api, "GetPublicKey", KeyId=key)
        now["public"] = public if isinstance(public, str) else public["PublicKey"]
    return now


def find_differences(then: Any, now: Any, path: str = "") -> Iterator[str]:
    """Yield what is missing or has changed; new members are allowed, and so are other words in a sentence."""
    if isinstance(then, dict) and isinstance(now, dict):
        for name, value in then.items():
            yield from find_differences(value, now.get(name), f"{path}/{name}")
    elif isinstance(then, list) and isinstance(now, list) and len(then) == len(now):
        for number, (before, after) in enumerate(zip(then, now, strict=True)):
            yield from find_differences(before, after, f"{path}/{number}")
    elif isinstance(then, str) and isinstance(now, str) and _SENTENCE_PATH_PATTERN.search(path):
        if _FACT_PATTERN.findall(then) != _FACT_PATTERN.findall(now):
            yield f"{path} had other IDs or numbers: {then!r:.200} and {now!r:.200}"
    elif then != now and (then, now) not in CORRECTED_VALUES:
        yield f"{path} was {then!r:.200} and is {now!r:.200}"


def is_due(then: Recorded) -> bool:
    """Whether a key has since reached a date of deletion, expiry, shredding or rotation."""
    metadata, rotation = then["metadata"], then.get("rotation")
    dates = [metadata[name] for name in ("DeletionDate", "ValidTo") if name in metadata]
    dates += [then["RuleDueDate"]] if "RuleDueDate" in then else []
    if isinstance(rotation, dict) and rotation["KeyRotationEnabled"]:
        rotated = [entry["RotationDate"] for entry in then["rotations"]]
        dates.append(max([metadata["CreationDate"], *rotated]) + rotation["RotationPeriodInDays"] * DAY_SECONDS)
    return min(dates, default=float("inf")) < time.time()


def assert_keys_are_unchanged(released: ReleasedInstallation, service: Service, *, by_new_modules: bool) -> None:
    """Assert that each account has the same keys, with all their metadata."""
    for region, accounts in released.then["keys"].items():
        for name, keys in accounts.items():
            call_api = released.make_caller(service, region, name)
            lasting = {key: then for key, then in keys.items() if not is_due(then)}
            now = {key: describe_key_state(call_api, key, then) for key, then in lasting.items()}
            changed = {"materials"} if by_new_modules else set()
            kept = {key: {what: told for what, told in then.items() if what not in {"RuleDueDate", *changed}}
                    for key, then in lasting.items()}  # fmt: skip
            differences = list(find_differences(kept, now, region))
            assert not differences, differences
            listed = {entry["KeyId"] for entry in list_all_pages(call_api, "ListKeys", "Keys")}
            assert listed <= {*keys, *released.then.get("destroyed", [])}


def make_unlock_member(released: ReleasedInstallation, service: Service, entry: Recorded) -> dict[str, str]:
    """Return the member that proves ownership of a suspended key; empty for other requests."""
    if "unlock" not in entry:
        return {}
    call_api = released.make_caller(service, entry["region"], entry["by"])
    lock = b64decode(call_api("Keystead.DescribeSuspension", KeyId=entry["fields"]["KeyId"])["Lock"])
    owner: Any = serialization.load_pem_private_key(entry["unlock"].encode(), None, unsafe_skip_rsa_key_validation=True)
    return {"LockKey": b64encode(owner.decrypt(lock, OAEP)).decode()}


def assert_responses_are_unchanged(released: ReleasedInstallation, service: Service, calls: list[Recorded]) -> None:
    """Assert that each request gets the recorded response or error."""
    ended = {name for name, end in released.then.get("sessions", {}).items() if end < time.time()}
    for entry in calls:
        now = replay(service, released.then, entry, {**entry["fields"], **make_unlock_member(released, service, entry)})
        then = "ExpiredTokenException" if entry["by"] in ended else entry.get("error") or entry["answer"]
        differences = list(find_differences(then, now, entry["what"]))
        assert not differences, differences
        if entry.get("exactly"):
            assert now == then, entry["what"]


def assert_signatures_verify(released: ReleasedInstallation, service: Service) -> None:
    """Assert that both the recorded signatures and new ones verify."""
    for entry in released.then["signatures"]:
        members = {"KeyId": entry["key"], "Message": entry["message"], "SigningAlgorithm": entry["algorithm"]}
        call_api = released.make_caller(service, entry["region"])
        for signature in (entry["signature"], call_api("Sign", **members)["Signature"]):
            assert call_api("Verify", Signature=signature, **members)["SignatureValid"], entry["what"]


def assert_command_output_is_unchanged(released: ReleasedInstallation, service: Service) -> None:
    """Assert that the ``--json`` output contains everything that was recorded."""
    for entry in released.then["commands"]:
        ended = run_keystead_command(*entry["arguments"], "--data", str(service.data))
        assert ended.returncode in entry["ok"], ended.stderr
        recorded = entry["told"]
        if entry["what"] == "upgrade status":  # the first start has migrated the data
            recorded = recorded | {"level": max(recorded["level"], MIN_WRITTEN_FORMAT_LEVEL)}
        differences = list(find_differences(recorded, json.loads(ended.stdout), entry["what"]))
        assert not differences, differences


def replay_s3_request(
    service: Service, credentials: tuple[str, ...] | None, region: str, entry: Recorded
) -> dict[str, Any]:
    """Send a recorded S3 request, and return its response without the request's date and IDs."""
    endpoint = service.environment["AWS_ENDPOINT_URL_S3"]
    target = quote(entry["path"], "/-_.~") + (
        f"?{urlencode(entry['query'], quote_via=quote)}" if entry["query"] else ""
    )
    body = entry.get("body", "").encode()
    request = AWSRequest(entry["method"], endpoint + target, entry["headers"], body)
    request.headers["X-Amz-Content-SHA256"] = sha256(body).hexdigest()
    if credentials:
        S3SigV4Auth(Credentials(*credentials), "s3", region).add_auth(request)
    connection = http.client.HTTPConnection(urlsplit(endpoint).netloc, timeout=60)
    try:
        connection.request(entry["method"], target, body, dict(request.headers))
        answer = connection.getresponse()
        content = answer.read()
    finally:
        connection.close()
    headers = {name.lower(): value for name, value in answer.getheaders()}
    summary: dict[str, Any] = {
        "status": answer.status,
        "headers": {k: v for k, v in headers.items() if is_compared_header(k)},
    }
    summary["metadata"] = sorted(name for name in headers if name.startswith("x-amz-meta-"))
    if "xml" in headers.get("content-type", "") and content.startswith(b"<"):
        document = ET.fromstring(content)  # noqa: S314 - of our own service
        summary |= {"texts": list(list_element_texts(document)), "xml": read_element(document)}
    elif content.startswith(b"{"):
        summary["json"] = json.loads(content)
    else:
        summary |= {"size": len(content), "sha256": sha256(content).hexdigest()}
    return summary


def is_compared_header(header: str) -> bool:
    """Whether a response header describes the object."""
    return header.startswith(COMPARED_HEADER_PREFIXES) and header not in {"x-amz-request-id", "x-amz-id-2"}


def list_element_texts(element: ET.Element, above: str = "") -> Iterator[str]:
    """Yield each text node of a document with its element path."""
    path = f"{above}/{element.tag.rpartition('}')[2]}"
    text = (element.text or "").strip()
    if text and not path.endswith(("RequestId", "HostId")):
        yield f"{path}: {text}"
    for child in element:
        yield from list_element_texts(child, path)


def assert_objects_are_unchanged(released: ReleasedInstallation, service: Service) -> None:
    """Assert that each S3 request gets the recorded response; new elements are allowed."""
    for entry in [*released.then["s3"], *released.then.get("later_s3", [])]:
        now = replay_s3_request(service, released.then["credentials"].get(entry["by"]), entry["region"], entry)
        # Messages for people may change.
        gone = {text for text in entry["told"].get("texts", []) if "/Error/Message: " not in text}
        gone -= set(now.get("texts", []))
        others = {name: told for name, told in entry["told"].items() if name != "texts"}
        wrong = [*gone, *find_differences(others, now, entry["what"])]
        assert wrong == [], (entry["what"], wrong)


def look_up_events(call_api: OperationCaller, fields: Recorded) -> dict[str, Any]:
    """Return the events of all pages by id; fails while the event reader has not caught up."""
    events: dict[str, Any] = {}
    continuation: dict[str, str] = {}
    while True:
        page = call_api("Keystead.LookupEvents", **fields, **continuation)
        assert not page.get("ModulesAway")
        for event in page["Events"]:
            events[event["EventId"]] = {**event, "CloudTrailEvent": json.loads(event["CloudTrailEvent"])}
        if "NextToken" not in page:
            return events
        continuation = {"NextToken": page["NextToken"]}


def assert_events_are_found(released: ReleasedInstallation, service: Service) -> None:
    """Each recorded lookup finds the same events, and no others."""
    for lookup in released.then.get("lookups", []):
        call_api = released.make_caller(service, lookup["region"], lookup["by"])
        found = retry_until_success(partial(look_up_events, call_api, lookup["fields"]))
        expected = {event_id: released.then["events"][lookup["by"]][event_id] for event_id in lookup["ids"]}
        assert found.keys() == expected.keys(), lookup["what"]
        differences = list(find_differences(expected, found, lookup["what"]))
        assert not differences, differences


def assert_files_are_decrypted(released: ReleasedInstallation, service: Service) -> None:
    """Assert that the files of ``keystead encrypt`` have their content. A suspended key is reinstated first."""
    for number, entry in enumerate(released.then.get("files", [])):
        if "first" in entry:
            run_successfully(*entry["first"], "--data", service.data)
        output = released.folder / f"decrypted-{number}"
        run_successfully("decrypt", *entry["arguments"], "--output", output, "--data", service.data)
        assert sha256(output.read_bytes()).hexdigest() == entry["sha256"]


def assert_signed_files_verify(released: ReleasedInstallation, service: Service) -> None:
    """Assert that ``keystead verify`` has the same verdict on the signatures of ``keystead sign``."""
    for entry in released.then.get("signed_files", []):
        connection = ("--data", str(service.data)) if "--key" in entry["arguments"] else ()
        ended = run_keystead_command("verify", *entry["arguments"], *connection)
        assert ended.returncode in entry["ok"], ended.stderr


def assert_complete(released: ReleasedInstallation, service: Service, *, by_new_modules: bool = False) -> None:
    """Compare the service with what was recorded of the installation."""

    def matters(entry: Recorded) -> bool:
        return not by_new_modules or entry["operation"].removeprefix("Keystead.") not in OPERATIONS_NAMING_MODULES

    assert_responses_are_unchanged(released, service, released.then.get("last_used", []))  # before any further use
    assert_keys_are_unchanged(released, service, by_new_modules=by_new_modules)
    assert_responses_are_unchanged(released, service, [entry for entry in released.then["calls"] if matters(entry)])
    assert_signatures_verify(released, service)
    assert_events_are_found(released, service)
    assert_responses_are_unchanged(released, service, released.then.get("counts", []))
    assert_objects_are_unchanged(released, service)
    if not by_new_modules:
        assert_command_output_is_unchanged(released, service)
    assert_files_are_decrypted(released, service)
    assert_signed_files_verify(released, service)
    assert_responses_are_unchanged(released, service, released.then["later"])
    call_api = released.make_caller(service, next(iter(released.then["keys"])))
    key = call_api("CreateKey")["KeyMetadata"]["KeyId"]
    blob = call_api("Encrypt", KeyId=key, Plaintext="bmV3")["CiphertextBlob"]
    assert call_api("Decrypt", CiphertextBlob=blob)["Plaintext"] == "bmV3"


def assert_audit_trails_are_intact(released: ReleasedInstallation) -> None:
    """Assert that the audit trails contain the recorded events and lead to the recorded heads."""
    archive = released.folder / "archive"
    archived = ["--archive", archive] if archive.is_dir() else []
    heads = [argument for head in released.then["heads"] for argument in ("--head", head)]
    run_successfully("audit", "verify", "--data", released.data, *archived, *heads)
    audited = released.then.get("audited", {"lines": []})
    chosen = [argument for name in ("key", "until") if name in audited for argument in (f"--{name}", audited[name])]
    events = run_successfully("audit", "show", "--data", released.data, *archived, *chosen) if audited["lines"] else ""
    assert set(audited["lines"]) <= set(events.splitlines())
    if "audit_events" in released.then:
        search = run_keystead_command("audit", "show", "--json", "--data", *map(str, (released.data, *archived)))
        has_gap = "was restored at" in search.stderr or "may be missing" in search.stderr
        assert search.returncode == (6 if has_gap else 0), search.stderr
        lines = search.stdout.splitlines()
        shown = {event["eventID"]: event for event in map(json.loads, lines)}
        assert list(find_differences(released.then["audit_events"], shown)) == []
