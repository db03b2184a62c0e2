"""Runs the checks in temporary buckets, and reports which features are safe on this object store."""

import asyncio
from enum import StrEnum
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin.objects.store_check.checks import CHECKS, S3Feature, StoreCheck
from keystead.admin.objects.store_check.scratch_bucket import CheckFailed, ScratchBucket
from keystead.core.protocols.sigv4.s3 import Signer
from keystead.errors import ForbiddenError, ServiceError, UnreachableError, UsageError
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.output.result import Remark, Result
from keystead.primitives.randomness import SystemRandomness
from keystead.services.storage.store.object_store import ObjectStore, StoreError

BUCKET_PREFIX: Final = "keystead-check-"
_FEATURES_THAT_NEED_VERSIONING: Final = (S3Feature.VERSIONING, S3Feature.SUSPENSION, S3Feature.LOCKS)
_INCONCLUSIVE_STATUSES: Final = (HTTPStatus.FORBIDDEN, HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)


class CheckOutcome(StrEnum):
    """The result of a check, ordered from best to worst. A feature's result is the worst result of its checks."""

    SAFE = "safe"
    LIMITED = "limited"
    """The store has a known fault, which the storage service works around or rejects with an error."""
    UNSUPPORTED = "unsupported"
    """The store rejects the request, so clients get an error."""
    UNCHECKED = "unchecked"
    """The store denied or throttled the request, which says nothing about the feature."""
    UNSAFE = "unsafe"
    """The store acknowledged a request and did the wrong thing, or failed while it was checked."""


class CheckResult(msgspec.Struct, frozen=True):
    """The result of one check."""

    feature: str
    behaviour: str
    outcome: CheckOutcome
    detail: str = ""


class StoreReport(msgspec.Struct, frozen=True):
    """The report that ``--json`` prints."""

    product: str
    usable: bool
    """Whether the storage service can keep objects there at all."""
    features: dict[str, CheckOutcome]
    checks: list[CheckResult]
    buckets_left: list[str]
    """Temporary buckets that could not be deleted."""


def check_store(url: str, signer: Signer) -> Result:
    """Check an object store; raises OperatorError if it cannot be checked."""
    _check_url(url)
    report = asyncio.run(run_checks(ObjectStore(url, signer, HostClock())))
    remarks = [
        Remark(f"could not delete the temporary bucket {name}; delete it with the store's own tools")
        for name in report.buckets_left
    ]
    return Result(report=report, lines=_format_report(report), remarks=remarks, status=choose_exit_status(report))


def choose_exit_status(report: StoreReport) -> ExitStatus:
    """Return DONE only if every feature was checked, and none is unsafe."""
    if not report.usable or CheckOutcome.UNSAFE in report.features.values():
        return ExitStatus.FAILED
    return ExitStatus.WAITING if CheckOutcome.UNCHECKED in report.features.values() else ExitStatus.DONE


def _check_url(url: str) -> None:
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0 and "@" not in parts.netloc
    except ValueError:
        is_valid = False
    if not is_valid:  # not quoted, because it may contain a password
        raise UsageError("--object-store is not the URL of an object store", "use a URL such as https://s3.example")


async def run_checks(store: ObjectStore) -> StoreReport:
    """Connect to the object store and run all checks; raises OperatorError if the store is not accessible."""
    await store.start()
    try:
        await _require_access(store)
        results: list[CheckResult] = []
        buckets_left: list[str] = []
        for feature in S3Feature:
            results += await _check_feature(store, feature, buckets_left)
    finally:
        await store.close()
    features = {
        feature.value: max((r.outcome for r in results if r.feature == feature.value), key=list(CheckOutcome).index)
        for feature in S3Feature
    }
    usable = features[S3Feature.OBJECTS.value] is CheckOutcome.SAFE
    return StoreReport(store.product.value, usable, features, results, buckets_left)


async def _require_access(store: ObjectStore) -> None:
    try:
        response, body = await store.read("GET", "")
    except ServiceError:
        raise UnreachableError(
            "the object store does not answer", "check --object-store, and that this host trusts its certificate"
        ) from None
    if response.status != HTTPStatus.OK:
        raise ForbiddenError(
            f"the object store refuses to list buckets: {response.status} {StoreError(response.status, body).code}",
            "check --object-store, --credentials, --region and the clock of this host",
        )


async def _check_feature(store: ObjectStore, feature: S3Feature, buckets_left: list[str]) -> list[CheckResult]:
    """Run a feature's checks in a new bucket; add the bucket to ``buckets_left`` if it is not deleted."""
    checks = [check for check in CHECKS if check.feature is feature]
    bucket = ScratchBucket(store, BUCKET_PREFIX + SystemRandomness().generate_bytes(8).hex())
    has_locks = feature is S3Feature.LOCKS
    try:
        await store.make_bucket(bucket.name, {"x-amz-bucket-object-lock-enabled": "true"} if has_locks else {})
    except ServiceError as error:
        if feature is S3Feature.OBJECTS:
            raise ForbiddenError(
                f"cannot create the bucket {bucket.name}: {error.code}",
                "use --credentials to specify the storage service's access key for the object store",
            ) from None
        return [_describe_error(check, error) for check in checks]
    results: list[CheckResult] = []
    try:
        for check in checks:
            results.append(await _run_check(check, bucket))  # noqa: PERF401 - an interruption keeps the earlier ones
    finally:
        has_versions = feature in _FEATURES_THAT_NEED_VERSIONING and any(
            r.outcome not in {CheckOutcome.UNSUPPORTED, CheckOutcome.UNCHECKED} for r in results
        )
        try:
            await bucket.delete(has_versions=has_versions or has_locks, has_locks=has_locks)
        except ServiceError:
            buckets_left.append(bucket.name)
    return results


async def _run_check(check: StoreCheck, bucket: ScratchBucket) -> CheckResult:
    feature, product = check.feature.value, bucket.store.product
    if product is check.handled_for:  # not tried: some of these faults leave a bucket that cannot be deleted
        detail = f"known fault of {product.value}, which the storage service avoids or refuses"
        return CheckResult(feature, check.behaviour, CheckOutcome.LIMITED, detail)
    try:
        await check.run(bucket)
    except CheckFailed as failure:
        return CheckResult(feature, check.behaviour, CheckOutcome.UNSAFE, str(failure))
    except ServiceError as error:
        return _describe_error(check, error)
    return CheckResult(feature, check.behaviour, CheckOutcome.SAFE)


def _describe_error(check: StoreCheck, error: ServiceError) -> CheckResult:
    wrong_results = (HTTPStatus.NOT_FOUND, HTTPStatus.PRECONDITION_FAILED)
    if not isinstance(error, StoreError) or error.status in wrong_results:
        outcome = CheckOutcome.UNSAFE
    elif error.status in _INCONCLUSIVE_STATUSES:
        outcome = CheckOutcome.UNCHECKED
    else:
        outcome = CheckOutcome.UNSUPPORTED
    return CheckResult(check.feature.value, check.behaviour, outcome, f"{error.code} {error.message or ''}".strip())


def _format_report(report: StoreReport) -> list[str]:
    lines = []
    for feature, outcome in report.features.items():
        lines.append(f"{feature}: {outcome}")
        lines += [
            f"  {result.outcome:<11}  {result.behaviour}" + (f": {result.detail}" if result.detail else "")
            for result in report.checks
            if result.feature == feature
        ]
    unsafe = [feature for feature, outcome in report.features.items() if outcome is CheckOutcome.UNSAFE]
    if not report.usable:
        verdict = "Do not use this object store: the storage service needs every check of objects to pass."
    elif unsafe:
        verdict = f"The storage service can use this object store, but clients must not use: {', '.join(unsafe)}."
    else:
        verdict = "The storage service can use this object store."
    lines = [verdict, "", *lines, ""]
    if unchecked := dict.fromkeys(check.feature for check in report.checks if check.outcome is CheckOutcome.UNCHECKED):
        lines.append(
            f"Not checked, because requests were denied or throttled: {', '.join(unchecked)}. "
            "Before clients use that, check the access key's permissions, and repeat this command."
        )
    return [*lines, "Not checked: whether it survives power cuts, and whether it runs lifecycle rules."]
