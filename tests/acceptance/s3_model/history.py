"""Runs requests against a real bucket and the model, and fails when they disagree."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from datetime import UTC, datetime
from itertools import cycle, permutations
from threading import Event
from typing import NoReturn
from uuid import uuid4

from tests.acceptance.s3_model import store_limits
from tests.acceptance.s3_model.client import (
    NO_RESPONSE,
    BucketClient,
    Request,
    Response,
    convert_to_head_error_code,
    format_value,
)
from tests.acceptance.s3_model.reference import NULL_VERSION_ID, Bucket, Members, S3Error
from tests.acceptance.s3_model.targets import Target

_PAST_DATE = datetime(2020, 1, 1, tzinfo=UTC)
_UNKNOWN_OUTCOMES = (NO_RESPONSE, "ServiceUnavailable", "InternalError")
_CONFIGURATION_READS = (
    "get_bucket_versioning",
    "get_bucket_lifecycle_configuration",
    "get_bucket_cors",
    "get_bucket_tagging",
)


class Mismatch(AssertionError):
    """The real bucket did what the model does not allow."""


def apply(model: Bucket, store: str, request: Request, response: Response) -> None:
    """Advance the model by one request; raises Mismatch if it does not explain the response."""
    if response.error == store_limits.REJECTION_CODE and store_limits.can_reject(model, store, request):
        return
    if store_limits.absorb_unlisted_parts(model, store, request, response):
        return
    if request.operation == "delete_objects" and not response.error and not model.is_deleted:
        for single_request, single_response in _split_deletions(request, response):
            apply(model, store, single_request, single_response)
        return
    _apply_strictly(model, *store_limits.tolerate(model, store, request, response))


def _apply_strictly(model: Bucket, request: Request, response: Response) -> None:
    model.assigned = response.members
    try:
        if model.is_deleted:
            raise S3Error("NoSuchBucket", *(("NoSuchUpload",) if "UploadId" in request.arguments else ()))
        expected = getattr(model, request.operation)(**request.arguments)
    except S3Error as error:
        _compare_error(request, error, response)
        return
    if response.error:
        raise Mismatch(f"{request.operation} must succeed, but gave {response}")
    for name, value in expected.items():
        if (actual := response.members.get(name)) != value:
            raise Mismatch(f"{request.operation} gave {name}={format_value(actual)}, not {format_value(value)}")


def _compare_error(request: Request, expected: S3Error, response: Response) -> None:
    codes = map(convert_to_head_error_code, expected.codes) if request.operation == "head_object" else expected.codes
    if response.error not in codes:
        raise Mismatch(f"{request.operation} must fail with {expected}, but gave {response.error or 'success'}")
    if expected.is_delete_marker and not response.members["DeleteMarker"]:
        raise Mismatch(f"{request.operation} does not say that the version is a delete marker")


def _split_deletions(request: Request, response: Response) -> Iterator[tuple[Request, Response]]:
    """Yield DeleteObjects as single deletions: those that succeeded, then the others."""
    named = {(entry["Key"], entry.get("VersionId")): entry for entry in request.arguments["Delete"]["Objects"]}
    bypass = {"BypassGovernanceRetention": request.arguments.get("BypassGovernanceRetention")}
    for result in (*response.members.get("Deleted", []), *response.members.get("Errors", [])):
        version_id = result.get("DeleteMarkerVersionId") or result.get("VersionId") or NULL_VERSION_ID
        entry = named.pop((result["Key"], version_id), None) or named.pop((result["Key"], None), None)
        if entry is None:
            raise Mismatch(f"delete_objects reports {result}, which the request does not name")
        members = {"DeleteMarker": result.get("DeleteMarker") or None, "VersionId": version_id}
        members = {name: value for name, value in members.items() if value not in (None, NULL_VERSION_ID)}
        yield Request("delete_object", entry | bypass), Response(members, result.get("Code"))
    if named:
        raise Mismatch(f"delete_objects does not report on {list(named)}")


class History:
    """A new bucket and its model. A failure shows all requests so far."""

    def __init__(self, target: Target, *, has_object_lock: bool = False) -> None:
        self._target = target
        self._client = target.client
        self._client.bucket = self.bucket = f"history-{uuid4().hex}"
        self._log = [f"create_bucket(ObjectLockEnabledForBucket={has_object_lock}) on {target.store}"]
        self.model = Bucket(target.default_key, has_object_lock, "Enabled" if has_object_lock else None)
        self._client.s3.create_bucket(Bucket=self._client.bucket, ObjectLockEnabledForBucket=has_object_lock)

    def call(self, operation: str, **arguments: object) -> Response:
        return self.run(Request(operation, arguments))

    def run(self, request: Request) -> Response:
        """Send one request and compare its response."""
        response = self._send(request)
        try:
            apply(self.model, self._target.store, request, response)
        except Mismatch as mismatch:
            self._fail(str(mismatch))
        return response

    def run_invalid(self, request: Request, key: str) -> None:
        """Send a request that S3 refuses in any bucket. It must change neither the configuration nor the object."""
        configuration = self._read_configuration()
        response = self._send(request, "invalid: ")
        if response.error is None or response.error in _UNKNOWN_OUTCOMES:
            self._fail(f"{request.operation} must be refused, but gave {response.error or 'success'}")
        if self._read_configuration() != configuration:
            self._fail(f"{request.operation} was refused, but changed the bucket's configuration")
        self._choose([[]], self._observe({key}))

    def run_unsigned(self, request: Request, *, names_missing_bucket: bool) -> None:
        """Send a request without its signature. The storage service must refuse it, and write no record of its own."""
        bucket = f"missing-{uuid4().hex}" if names_missing_bucket else self.bucket
        records = self._target.list_records()
        response = self._send(Request(request.operation, request.arguments | {"Bucket": bucket, "IsUnsigned": True}))
        if response.error not in ("AccessDenied", "403"):
            self._fail(f"{request.operation} without a signature gave {response.error or 'success'}")
        if written := self._target.list_records() - records:
            self._fail(f"{request.operation} without a signature wrote {sorted(written)}")

    def _read_configuration(self) -> list[Response]:
        return [self._client.send(Request(operation)) for operation in _CONFIGURATION_READS]

    def run_concurrently(
        self,
        requests: Sequence[Request],
        delays: Sequence[float],
        peer: BucketClient | None = None,
        keys: set[str] | None = None,
    ) -> None:
        """Send requests at the same time. Some order of them must explain their responses and the state after them.

        ``peer`` is a client of another storage service, which then gets every second request. ``keys`` are read
        afterwards; by default those that the requests name.
        """
        peer = peer or self._client
        peer.bucket = self.bucket

        def send_later(request: Request, delay_seconds: float, client: BucketClient) -> tuple[Request, Response]:
            Event().wait(delay_seconds)
            return request, self._send(request, "concurrently: ", client)

        with ThreadPoolExecutor(len(requests)) as pool:
            exchanges = list(pool.map(send_later, requests, delays, cycle((self._client, peer))))
        exchanges = [pair for pair in exchanges if not store_limits.is_lost_race(self._target.store, *pair)]
        orders = list(permutations(exchanges))
        observations = self._observe(keys or {request.arguments["Key"] for request in requests})
        # Only the configuration shows which of two changes to it came last.
        if any("_bucket_" in request.operation for request in requests):
            reads = map(Request, ("get_bucket_versioning", "get_bucket_lifecycle_configuration"))
            observations += [(read, self._send(read)) for read in reads]
        self._choose(orders, observations)

    def run_interrupted(self, request: Request, interrupt: Callable[[], None]) -> None:
        """Kill and restart a process during a request. Without a response, it has had its whole effect or none."""
        with ThreadPoolExecutor(1) as pool:
            pending = pool.submit(self._send, request, "during a kill: ")
            interrupt()
        response = pending.result()
        if response.error in _UNKNOWN_OUTCOMES:
            self.resolve_unknown_outcome(request)
        else:
            self._choose([[(request, response)]], self._observe({request.arguments["Key"]}))

    def resolve_unknown_outcome(self, request: Request) -> None:
        """Find out whether a request without a response has had its whole effect or none; fail if neither."""
        key = request.arguments["Key"]
        observations = self._observe({key})
        listing, current = observations[0][1].members, observations[2][1].members
        if stranded_id := store_limits.find_stranded_version(self.model, self._target.store, key, listing):
            self._check_stranded_version(request, stranded_id, observations)
            return
        entries = [*listing.get("Versions", []), *listing.get("DeleteMarkers", [])]
        latest_id = next((entry[1] for entry in entries if entry[0] == key and entry[2]), NULL_VERSION_ID)
        response = self._reconstruct(request, listing, latest_id, current.get("ETag"))
        self._choose([[], [(request, response)]], observations)

    def _check_stranded_version(
        self, request: Request, version_id: str, observations: list[tuple[Request, Response]]
    ) -> None:
        """Clients must still read the earlier object, and after the next write the request must have had its effect."""
        (_, versions), objects, current, *_ = observations
        key, listing = request.arguments["Key"], versions.members
        # Above the version null, ListObjects already shows the stranded version.
        is_over_null = [version.id for version in self.model.get_versions(key)[:1]] == [NULL_VERSION_ID]
        self._choose([[]], [current] if is_over_null else [objects, current])
        etag = next((entry[3] for entry in listing["Versions"] if entry[1] == version_id), None)
        self._choose([[(request, self._reconstruct(request, listing, version_id, etag))]], [])
        self.call("put_object", Key=key, Body=b"the next write")
        self._choose([[]], self._observe({key}))

    def expire(self) -> None:
        """Let the date of the lifecycle rules come, have the store apply them, and remove them."""
        if not self.model.rules:
            return
        if self._target.store == store_limits.SEAWEEDFS:  # it also expires the parts of uploads
            self._abort_uploads()
        rules = [rule | {"Expiration": {"Date": _PAST_DATE}} for rule in self.model.documents["Rules"]]
        if self.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": rules}).error:
            return
        self._apply_lifecycle_rules(age_days=0)

    def expire_after(self, days: int) -> None:
        """Age everything in the bucket, have the store apply the lifecycle rules that count days, and remove them."""
        self._log.append(f"{days} days pass")
        self._target.age_bucket(self.bucket, days)
        self._apply_lifecycle_rules(days)
        self.call("list_multipart_uploads")

    def _apply_lifecycle_rules(self, age_days: int) -> None:
        self._log.append("the store applies the lifecycle rules")
        self._target.apply_lifecycle_rules()
        self.model.expire_noncurrent_versions_and_uploads(age_days)
        expired = self.model.find_expired_keys(age_days)
        self.call("delete_bucket_lifecycle")
        markers = self._send(Request("list_object_versions")).members["DeleteMarkers"]
        store_limits.expire(self.model, expired, {key: version_id for key, version_id, latest in markers if latest})
        self.call("list_object_versions")

    def read_after_cleanup(self) -> None:
        """Delete uploads and noncurrent versions, and reclaim their space. Content that they shared is then missing."""
        self._choose([[]], self._observe(set(self.model.objects)))
        self._abort_uploads()
        for key, versions in deepcopy(self.model.objects).items():
            for version in versions[1:]:
                self.call("delete_object", Key=key, VersionId=version.id)
        self._target.reclaim_space()
        self._choose([[]], self._observe(set(self.model.objects)))

    def finish(self) -> None:
        """Read everything. Then delete what is not locked, and the bucket if that is all."""
        self.call("get_bucket_versioning")
        if self.model.is_deleted:
            return
        self.call("list_multipart_uploads")
        self._choose([[]], self._observe(set(self.model.objects)))
        self._abort_uploads()
        # Newest first, as programs do that empty a bucket.
        versions = [{"Key": key, "VersionId": v.id} for key, found in self.model.objects.items() for v in found]
        if versions:
            self.call("delete_objects", Delete={"Objects": versions})
        self.call("list_object_versions")
        self.call("delete_bucket")

    def close(self) -> None:
        """Keep the store from applying this bucket's rules in later histories."""
        if self.model.rules:
            self._client.send(Request("delete_bucket_lifecycle"))

    def _abort_uploads(self) -> None:
        for upload_id, upload in list(self.model.uploads.items()):
            self.call("abort_multipart_upload", Key=upload.key, UploadId=upload_id)

    def _send(self, request: Request, remark: str = "", client: BucketClient | None = None) -> Response:
        response = (client or self._client).send(request)
        self._log.append(f"{remark}{request}\n      -> {response}")
        return response

    def _observe(self, keys: set[str]) -> list[tuple[Request, Response]]:
        """List the bucket, and read every version of these keys with its tags."""
        listings = [
            (request, self._send(request)) for request in map(Request, ("list_object_versions", "list_objects_v2"))
        ]
        versions = [
            {"Key": v[0], "VersionId": v[1]} for v in listings[0][1].members.get("Versions", []) if v[0] in keys
        ]
        reads = [Request("get_object", {"Key": key}) for key in sorted(keys)]
        reads += [Request(operation, name) for name in versions for operation in ("get_object", "get_object_tagging")]
        return [*listings, *((request, self._send(request)) for request in reads)]

    def _reconstruct(self, request: Request, listing: Members, version_id: str, etag: str | None) -> Response:
        """Return the response that a request would have had if it took effect and left this version."""
        trial = deepcopy(self.model)
        trial.assigned = {"VersionId": version_id, "ETag": etag}
        try:
            members = {"ETag": trial.assigned["ETag"]} | getattr(trial, request.operation)(**request.arguments)
        except S3Error as error:
            return Response({"DeleteMarker": error.is_delete_marker}, error.codes[0])
        if request.operation == "delete_object" and "VersionId" not in request.arguments:
            markers = [entry[:2] for entry in listing.get("DeleteMarkers", [])]
            if (request.arguments["Key"], version_id) not in markers:
                members["DeleteMarker"] = None
        return Response(members)

    def _choose(
        self, candidates: Sequence[Sequence[tuple[Request, Response]]], observations: list[tuple[Request, Response]]
    ) -> None:
        """Advance the model by the first candidate that also explains the observations."""
        reasons = []
        for candidate in candidates:
            model = deepcopy(self.model)
            try:
                for request, response in (*candidate, *observations):
                    apply(model, self._target.store, request, response)
            except Mismatch as mismatch:
                reasons.append(str(mismatch))
            else:
                self.model = model
                return
        self._fail("; or else ".join(dict.fromkeys(reasons)))

    def _fail(self, reason: str) -> NoReturn:
        steps = "\n".join(f"{number:4}  {line}" for number, line in enumerate(self._log))
        raise Mismatch(f"{reason}\n{steps}") from None
