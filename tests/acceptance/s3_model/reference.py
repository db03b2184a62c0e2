"""A reference model of one bucket of Amazon S3, with Keystead's RewrapObject.

Methods have the names and arguments of boto3's client. Each returns the members that the real response must have (None
for one that it must not have), or raises the error that it must be. The model cannot predict version ids, ETags and
upload ids, so it takes them from ``assigned``, which is the real response.
"""

from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qsl

NULL_VERSION_ID = "null"
MIN_PART_BYTES = 5 * 1024**2
HEADERS = ("CacheControl", "ContentDisposition", "ContentEncoding", "ContentLanguage", "ContentType", "Metadata")
TOMORROW = datetime(2099, 1, 1, tzinfo=UTC)
"""Stands for the end of a default retention, which depends on the store's clock. Requests name later dates."""
EXPIRE, EXPIRE_NONCURRENT, ABORT_UPLOAD = "Expiration", "NoncurrentVersionExpiration", "AbortIncompleteMultipartUpload"
DAYS_MEMBERS = {EXPIRE: "Days", EXPIRE_NONCURRENT: "NoncurrentDays", ABORT_UPLOAD: "DaysAfterInitiation"}
"""For each action of a lifecycle rule, the member that has its number of days."""
Members = dict[str, Any]


class S3Error(Exception):
    """The request must fail with one of these codes, and change nothing."""

    def __init__(self, *codes: str, is_delete_marker: bool = False) -> None:
        super().__init__(" or ".join(codes))
        self.codes = codes
        self.is_delete_marker = is_delete_marker


@dataclass(frozen=True)
class Version:
    """A version of an object; a delete marker has no content."""

    id: str = NULL_VERSION_ID
    content: bytes | None = None
    etag: str | None = None
    headers: Members = field(default_factory=dict)
    tags: dict[str, str] = field(default_factory=dict)
    original_tags: dict[str, str] = field(default_factory=dict)
    kms_key: str = ""
    original_kms_key: str = ""
    lock_mode: str | None = None
    locked_until: datetime | None = None
    """Always in the future."""
    is_held: bool = False

    @property
    def is_delete_marker(self) -> bool:
        return self.content is None


@dataclass
class Upload:
    key: str
    template: Version
    parts: dict[int, Version] = field(default_factory=dict)
    attempted_parts: list[Members] | None = None
    """What a failed completion listed. Keystead has then added its manifest, so only that list is sure to work."""
    replaced_etags: set[str | None] = field(default_factory=set)


@dataclass(frozen=True)
class LifecycleRule:
    """Applies one action to the current versions, noncurrent versions or uploads that it matches."""

    prefix: str
    tags: dict[str, str]
    action: str
    days: int
    """The age at which the action is due; 0 for a rule with a date."""

    def matches(self, key: str, tags: dict[str, str]) -> bool:
        return key.startswith(self.prefix) and self.tags.items() <= tags.items()


def has_tag_conflict(rules: list[LifecycleRule], key: str, version: Version) -> bool:
    """Whether a store that only knows the tags that a version was stored with would apply a rule wrongly."""
    return any(rule.matches(key, version.tags) != rule.matches(key, version.original_tags) for rule in rules)


def is_conditional(request: Members) -> bool:
    return "IfMatch" in request or "IfNoneMatch" in request


def parse_rules(configuration: Members) -> list[LifecycleRule]:
    rules = []
    for rule in (rule for rule in configuration["Rules"] if rule["Status"] == "Enabled"):
        selection = rule["Filter"].get("And", rule["Filter"])
        tags = parse_tag_set(selection.get("Tags", [selection["Tag"]] if "Tag" in selection else []))
        rules += [
            LifecycleRule(selection.get("Prefix", ""), tags, action, rule[action].get(member, 0))
            for action, member in DAYS_MEMBERS.items()
            if action in rule
        ]
    return rules


def parse_tag_set(tag_set: list[Members]) -> dict[str, str]:
    return {tag["Key"]: tag["Value"] for tag in tag_set}


@dataclass
class Bucket:
    default_key: str
    has_object_lock: bool = False
    versioning: str | None = None
    has_default_retention: bool = False
    objects: dict[str, list[Version]] = field(default_factory=dict)
    """The versions of each key, newest first."""
    uploads: dict[str, Upload] = field(default_factory=dict)
    rules: list[LifecycleRule] = field(default_factory=list)
    documents: Members = field(default_factory=dict)
    """The members of each configuration that is read back as it was set."""
    is_deleted: bool = False
    assigned: Members = field(default_factory=dict)

    def get_versions(self, key: str) -> list[Version]:
        return self.objects.get(key, [])

    def find(self, key: str, version_id: str | None = None) -> Version:
        """Return a version that has content."""
        found = [version for version in self.get_versions(key) if version_id in (None, version.id)]
        if not found:
            raise S3Error(*(("NoSuchKey",) if version_id is None else ("NoSuchVersion", "NoSuchKey")))
        if found[0].is_delete_marker:
            raise S3Error("NoSuchKey" if version_id is None else "MethodNotAllowed", is_delete_marker=True)
        return found[0]

    def _find_for_subresource(self, request: Members) -> Version:
        """Like ``find``, where the documentation does not say which error a delete marker gives."""
        try:
            return self.find(request["Key"], request.get("VersionId"))
        except S3Error as error:
            raise S3Error(*error.codes, "NoSuchKey", "MethodNotAllowed", "InvalidRequest") from None

    def _add(self, key: str, version: Version) -> str | None:
        """Make a version the current one; return the id that the response must have, if any."""
        version_id = NULL_VERSION_ID
        if self.versioning == "Enabled":
            version_id = self.assigned.get("VersionId", NULL_VERSION_ID)
            if version_id in (NULL_VERSION_ID, *(other.id for other in self.get_versions(key))):
                version_id = "a new version id"  # which no response matches
        self._remove(key, NULL_VERSION_ID if version_id == NULL_VERSION_ID else None)
        self.objects[key] = [replace(version, id=version_id, original_tags=version.tags), *self.get_versions(key)]
        return None if version_id == NULL_VERSION_ID else version_id

    def _remove(self, key: str, version_id: str | None) -> None:
        self.objects[key] = [version for version in self.get_versions(key) if version.id != version_id]

    def _update(self, key: str, version: Version, **changes: Any) -> None:
        self.objects[key] = [
            replace(other, **changes) if other is version else other for other in self.get_versions(key)
        ]

    def _describe(self, request: Members) -> Version:
        """Return a version without content, as a request to make one describes it."""
        if not self.has_object_lock and any(name.startswith("ObjectLock") for name in request):
            raise self._reject_as_invalid(request)
        defaults = {"ContentType": "binary/octet-stream", "Metadata": {}}
        return Version(
            headers=defaults | {name: request[name] for name in HEADERS if name in request},
            tags=dict(parse_qsl(request.get("Tagging", ""))),
            kms_key=request.get("SSEKMSKeyId", self.default_key),
            original_kms_key=request.get("SSEKMSKeyId", self.default_key),
            lock_mode=request.get("ObjectLockMode", "GOVERNANCE" if self.has_default_retention else None),
            locked_until=request.get("ObjectLockRetainUntilDate", TOMORROW if self.has_default_retention else None),
            is_held=request.get("ObjectLockLegalHoldStatus") == "ON",
        )

    def _reject_as_invalid(self, request: Members) -> S3Error:
        """If a condition fails too, either error is right, because S3 documents no order."""
        try:
            self._check_conditions(request)
        except S3Error as error:
            return S3Error("InvalidRequest", *error.codes)
        return S3Error("InvalidRequest")

    def _check_conditions(self, request: Members) -> None:
        current = next((v for v in self.get_versions(request["Key"])[:1] if not v.is_delete_marker), None)
        if "IfNoneMatch" in request and current is not None:
            raise S3Error("PreconditionFailed")
        if "IfMatch" in request and current is None:
            raise S3Error("NoSuchKey", "PreconditionFailed")
        if "IfMatch" in request and current.etag != request["IfMatch"]:
            raise S3Error("PreconditionFailed")

    def _write(self, request: Members, version: Version) -> Members:
        self._check_conditions(request)
        version_id = self._add(request["Key"], replace(version, etag=self.assigned.get("ETag")))
        return {"VersionId": version_id, "SSEKMSKeyId": version.kms_key}

    # Objects

    def put_object(self, **request: Any) -> Members:
        return self._write(request, replace(self._describe(request), content=request["Body"]))

    def copy_object(self, **request: Any) -> Members:
        source, copy = self._find_for_subresource(request["CopySource"]), self._describe(request)
        changes = {"MetadataDirective", "TaggingDirective", "SSEKMSKeyId"} & request.keys()
        is_locked = any(name.startswith("ObjectLock") for name in request)
        is_unchanged = not changes and not is_locked and copy.kms_key == source.kms_key
        if request["CopySource"] == {"Key": request["Key"]} and is_unchanged:
            raise self._reject_as_invalid(request)
        if "MetadataDirective" not in request:
            copy = replace(copy, headers=source.headers)
        if "TaggingDirective" not in request:
            copy = replace(copy, tags=source.tags)
        keeps_key = "SSEKMSKeyId" not in request and copy.kms_key == source.kms_key == source.original_kms_key
        is_in_place = keeps_key and self.is_in_place(request)
        response = self._write(request, replace(copy, content=source.content))
        # Keystead keeps such an object in the store, unless a lifecycle rule has to see the new tags.
        if is_in_place and not has_tag_conflict(self.rules, request["Key"], replace(source, tags=copy.tags)):
            self._update(request["Key"], self.find(request["Key"]), original_tags=source.original_tags)
        return response

    def is_in_place(self, request: Members) -> bool:
        """Whether a copy replaces its own source, which is the current version."""
        source, current = request["CopySource"], [version.id for version in self.get_versions(request["Key"])[:1]]
        is_source_current = (
            source["Key"] == request["Key"] and source.get("VersionId", NULL_VERSION_ID) == NULL_VERSION_ID
        )
        return self.versioning != "Enabled" and is_source_current and current == [NULL_VERSION_ID]

    def head_object(self, **request: Any) -> Members:
        version = self.find(request["Key"], request.get("VersionId"))
        return {
            **{name: version.headers.get(name) for name in HEADERS},
            "ContentLength": len(version.content),
            "ETag": version.etag,
            "VersionId": None if version.id == NULL_VERSION_ID else version.id,
            "SSEKMSKeyId": version.kms_key,
            "TagCount": len(version.tags) or None,
            "ObjectLockMode": version.lock_mode,
            "ObjectLockRetainUntilDate": version.locked_until,
            "ObjectLockLegalHoldStatus": "ON" if version.is_held else None,
        }

    def get_object(self, **request: Any) -> Members:
        content = self.find(request["Key"], request.get("VersionId")).content
        if "Range" in request:
            first, last = map(int, request["Range"].removeprefix("bytes=").split("-"))
            if first >= len(content):
                raise S3Error("InvalidRange")
            content = content[first : last + 1]
        return self.head_object(**request) | {"Body": content, "ContentLength": len(content)}

    def delete_object(self, **request: Any) -> Members:
        key, version_id = request["Key"], request.get("VersionId")
        if version_id is None:
            self._check_conditions(request)
            if self.versioning is None:
                self._remove(key, NULL_VERSION_ID)
                return {"DeleteMarker": None, "VersionId": None}
            return {"DeleteMarker": True, "VersionId": self._add(key, Version())}
        found = next((version for version in self.get_versions(key) if version.id == version_id), None)
        if found is None:
            return {}
        is_bypassed = found.lock_mode == "GOVERNANCE" and request.get("BypassGovernanceRetention")
        if found.is_held or (found.lock_mode and not is_bypassed):
            raise S3Error("AccessDenied")
        self._remove(key, version_id)
        return (
            {}
            if version_id == NULL_VERSION_ID
            else {"DeleteMarker": found.is_delete_marker or None, "VersionId": version_id}
        )

    def rewrap_object(self, **request: Any) -> Members:
        version = self._find_for_subresource(request)
        kms_key = request.get("SSEKMSKeyId", version.kms_key)
        if kms_key != version.kms_key and (version.is_held or version.lock_mode):
            raise S3Error("AccessDenied")
        self._update(request["Key"], version, kms_key=kms_key)
        return {"SSEKMSKeyId": kms_key}

    # Tags and locks

    def get_object_tagging(self, **request: Any) -> Members:
        return {"TagSet": self._find_for_subresource(request).tags}

    def put_object_tagging(self, **request: Any) -> Members:
        tags = parse_tag_set(request["Tagging"]["TagSet"])
        self._update(request["Key"], self._find_for_subresource(request), tags=tags)
        return {}

    def delete_object_tagging(self, **request: Any) -> Members:
        return self.put_object_tagging(**request, Tagging={"TagSet": []})

    def _find_lockable(self, request: Members) -> Version:
        if not self.has_object_lock:
            raise S3Error("InvalidRequest", "NoSuchKey", "NoSuchVersion", "MethodNotAllowed")
        return self._find_for_subresource(request)

    def put_object_legal_hold(self, **request: Any) -> Members:
        self._update(request["Key"], self._find_lockable(request), is_held=request["LegalHold"]["Status"] == "ON")
        return {}

    def put_object_retention(self, **request: Any) -> Members:
        version = self._find_lockable(request)
        mode, until = request["Retention"]["Mode"], request["Retention"]["RetainUntilDate"]
        is_bypassed = version.lock_mode == "GOVERNANCE" and request.get("BypassGovernanceRetention")
        if version.lock_mode and not is_bypassed and (until < version.locked_until or mode != version.lock_mode):
            raise S3Error("AccessDenied")
        self._update(request["Key"], version, lock_mode=mode, locked_until=until)
        return {}

    # Multipart uploads

    def create_multipart_upload(self, **request: Any) -> Members:
        template = self._describe(request)
        self.uploads[self.assigned.get("UploadId")] = Upload(request["Key"], template)
        return {"SSEKMSKeyId": template.kms_key}

    def _find_upload(self, request: Members) -> Upload:
        if request["UploadId"] not in self.uploads:
            raise S3Error("NoSuchUpload")
        return self.uploads[request["UploadId"]]

    def upload_part(self, **request: Any) -> Members:
        upload, number = self._find_upload(request), request["PartNumber"]
        upload.replaced_etags.add(upload.parts.get(number, Version()).etag)
        upload.parts[number] = Version(content=request["Body"], etag=self.assigned.get("ETag"))
        return {}

    def upload_part_copy(self, **request: Any) -> Members:
        return self.upload_part(**request, Body=self._find_for_subresource(request["CopySource"]).content)

    def list_parts(self, **request: Any) -> Members:
        parts = sorted(self._find_upload(request).parts.items())
        return {"Parts": [(number, part.etag, len(part.content)) for number, part in parts]}

    def complete_multipart_upload(self, **request: Any) -> Members:
        upload = self._find_upload(request)
        contents = [upload.parts[part["PartNumber"]].content for part in request["MultipartUpload"]["Parts"]]
        if any(len(content) < MIN_PART_BYTES for content in contents[:-1]):
            raise S3Error("EntityTooSmall")
        upload.attempted_parts = request["MultipartUpload"]["Parts"]
        response = self._write(request, replace(upload.template, content=b"".join(contents)))
        del self.uploads[request["UploadId"]]
        return response

    def abort_multipart_upload(self, **request: Any) -> Members:
        self._find_upload(request)
        del self.uploads[request["UploadId"]]
        return {}

    # The bucket

    def put_bucket_versioning(self, **request: Any) -> Members:
        status = request["VersioningConfiguration"]["Status"]
        if self.has_object_lock and status != "Enabled":
            raise S3Error("InvalidBucketState")
        self.versioning = status
        return {}

    def get_bucket_versioning(self) -> Members:
        return {"Status": self.versioning}

    def put_object_lock_configuration(self, **_: Any) -> Members:
        self.has_default_retention = True
        return {}

    def put_bucket_lifecycle_configuration(self, **request: Any) -> Members:
        self.rules = parse_rules(request["LifecycleConfiguration"])
        self.documents |= request["LifecycleConfiguration"]
        return {}

    def get_bucket_lifecycle_configuration(self) -> Members:
        if "Rules" not in self.documents:
            raise S3Error("NoSuchLifecycleConfiguration")
        return {"Rules": self.documents["Rules"], "TransitionDefaultMinimumObjectSize": "all_storage_classes_128K"}

    def put_bucket_cors(self, **request: Any) -> Members:
        self.documents |= request["CORSConfiguration"]
        return {}

    def get_bucket_cors(self) -> Members:
        return {"CORSRules": self.documents["CORSRules"]}

    def put_bucket_tagging(self, **request: Any) -> Members:
        self.documents |= request["Tagging"]
        return {}

    def get_bucket_tagging(self) -> Members:
        return {"TagSet": parse_tag_set(self.documents["TagSet"])}

    def delete_bucket_lifecycle(self) -> Members:
        self.rules = []
        self.documents.pop("Rules", None)
        return {}

    def _is_due(self, action: str, key: str, tags: dict[str, str], age_days: int) -> bool:
        return any(rule.action == action and rule.days <= age_days and rule.matches(key, tags) for rule in self.rules)

    def expire_noncurrent_versions_and_uploads(self, age_days: int) -> None:
        """Remove the noncurrent versions and uploads that the lifecycle rules expire at this age."""
        for key, versions in self.objects.items():
            versions[1:] = [v for v in versions[1:] if not self._is_due(EXPIRE_NONCURRENT, key, v.tags, age_days)]
        for upload_id, upload in list(self.uploads.items()):
            if self._is_due(ABORT_UPLOAD, upload.key, {}, age_days):
                del self.uploads[upload_id]

    def find_expired_keys(self, age_days: int) -> list[str]:
        """Return the keys whose current versions the rules expire at this age, or once their date has come."""
        current = {key: versions[0] for key, versions in self.objects.items() if versions}
        return [
            key
            for key, version in current.items()
            if not version.is_delete_marker and self._is_due(EXPIRE, key, version.tags, age_days)
        ]

    def list_objects_v2(self, **request: Any) -> Members:
        current = [(key, versions[0]) for key, versions in sorted(self.objects.items()) if versions]
        listed = [(key, version.etag, len(version.content)) for key, version in current if not version.is_delete_marker]
        return {"Contents": [entry for entry in listed if entry[0].startswith(request.get("Prefix", ""))]}

    def list_object_versions(self, **request: Any) -> Members:
        entries = [
            (key, version, version is versions[0])
            for key, versions in sorted(self.objects.items())
            for version in versions
            if key.startswith(request.get("Prefix", ""))
        ]
        return {
            "Versions": [
                (k, v.id, latest, v.etag, len(v.content)) for k, v, latest in entries if not v.is_delete_marker
            ],
            "DeleteMarkers": [(k, v.id, latest) for k, v, latest in entries if v.is_delete_marker],
        }

    def list_multipart_uploads(self) -> Members:
        return {"Uploads": sorted((upload.key, upload_id) for upload_id, upload in self.uploads.items())}

    def delete_bucket(self) -> Members:
        if any(self.objects.values()):
            raise S3Error("BucketNotEmpty")
        self.is_deleted = True
        return {}
