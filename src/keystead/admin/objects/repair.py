"""``keystead objects repair``: removes the entries in SeaweedFS that share another version's content.

A deletion through the S3 API would delete the content too. Only SeaweedFS's filer can remove just the entry.
"""

import asyncio
from contextlib import chdir
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
from yarl import URL

from keystead.admin.objects.shared_entries import Finding, has_parts, scan_bucket
from keystead.core.objects.requests import ObjectName
from keystead.errors import FormatError, NotFoundError, OperatorError, ServiceError, UnreachableError, UsageError
from keystead.host import terminal
from keystead.host.data_directory import OBJECT_STORE_KEY_FILE
from keystead.host.object_store import FILER_SOCKET, find_embedded_store_url, load_request_signer
from keystead.host.system import HostClock
from keystead.output.result import Result
from keystead.primitives.tls import create_client_context
from keystead.services.storage.records.bucket_records import iter_bucket_names
from keystead.services.storage.store.object_store import ObjectStore, quote_name
from keystead.services.storage.store.stored_objects import build_object_path
from keystead.services.storage.store.versions import NULL_VERSION, SEAWEEDFS_VERSIONS_SUFFIX
from keystead.services.storage.workarounds.shared_content import read_headers, read_multipart_versions
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_FILER_TIMEOUT_SECONDS: Final = 60.0
_FILER_ADVICE: Final = "pass the URL or the Unix socket of this store's filer to --filer"
_DESCRIPTION_BY_STATE: Final = {
    "shared": "shares its content with {other}; to repair it, run this command without --dry-run",
    "locked": "shares its content with {other}; give that version the same Object Lock, and run this command again",
    "lost": "has lost its content, unless a volume of the store is offline; restore it from a backup, or delete it",
    "repaired": "was removed, and {other} keeps the content",
}


def repair_embedded_store(data: Path, *, is_dry_run: bool) -> Result:
    """Repair the store of ``keystead up``; raises OperatorError."""
    url = find_embedded_store_url(data)
    credentials = data.absolute() / OBJECT_STORE_KEY_FILE
    with chdir(data):  # the full path can be too long for a socket
        return repair_store(url, credentials, "us-east-1", str(FILER_SOCKET), is_dry_run=is_dry_run)


def repair_store(url: str, credentials: Path, region: str, filer: str, *, is_dry_run: bool) -> Result:
    """Scan and repair all buckets. The exit status is 1 if a finding remains. Raises OperatorError."""
    try:
        store = ObjectStore(url, load_request_signer(credentials, region), HostClock())
    except ValueError:
        raise UsageError(f"{url} is not a URL", "pass the store's S3 endpoint to --object-store") from None
    try:
        buckets, findings = asyncio.run(_repair_buckets(store, filer, is_dry_run=is_dry_run))
    except (ServiceError, FormatError) as error:
        raise UnreachableError(
            f"cannot scan the object store at {url}: {error}", "check that it is running, and check the credentials"
        ) from None
    remaining = sum(finding.state != "repaired" for finding in findings)
    return Result(
        report={"buckets": buckets, "findings": findings},
        changed=remaining < len(findings),
        lines=[f"buckets scanned: {buckets}, repaired: {len(findings) - remaining}, left: {remaining}"],
        status=terminal.ExitStatus.FAILED if remaining else terminal.ExitStatus.DONE,
    )


async def _repair_buckets(store: ObjectStore, filer: str, *, is_dry_run: bool) -> tuple[int, list[Finding]]:
    findings = []
    await store.start()
    try:
        buckets = await _list_buckets(store)
        for bucket in buckets:
            for found in await _collect_findings(store, bucket):
                finding = found
                if found.state == "shared" and not is_dry_run:
                    await _remove_entry(store, filer, found)
                    finding = msgspec.structs.replace(found, state="repaired")
                terminal.print_message(_describe(finding))
                findings.append(finding)
    finally:
        await store.close()
    return len(buckets), findings


async def _list_buckets(store: ObjectStore) -> list[str]:
    try:
        buckets = [bucket async for bucket in iter_bucket_names(store)]
    except ServiceError as error:
        if error.code != "NoSuchBucket":
            raise
        terminal.print_message("Keystead has stored nothing in this object store.")
        return []
    if store.product is not ObjectStoreSoftware.SEAWEEDFS:
        raise UsageError(
            "this command repairs only SeaweedFS, and the object store does not identify itself as that",
            "if a proxy removes the Server header, pass the store's own address",
        )
    return buckets


async def _collect_findings(store: ObjectStore, bucket: str) -> list[Finding]:
    """Finish the scan of a bucket before any repair, which could remove the entry that a listing continues from."""
    try:
        return [finding async for finding in scan_bucket(store, bucket)]
    except ServiceError as error:
        if error.code != "NoSuchBucket":  # a bucket that is being created or deleted
            raise
        return []


async def _remove_entry(store: ObjectStore, filer: str, finding: Finding) -> None:
    """Remove a version or an upload without its content, and confirm through the S3 API that it is gone."""
    name = ObjectName(finding.bucket, finding.key)
    if finding.kind == "upload":
        await _delete_in_filer(filer, f"{name.bucket}/.uploads/{finding.id}")
        remains = await has_parts(store, name, finding.id)
    else:
        version = ObjectName(name.bucket, name.key, finding.id)
        kept = ObjectName(name.bucket, name.key, finding.kept_version)
        # A client can replace the version null at any time, and the scan may have taken hours.
        pair = await read_multipart_versions(store, [version, kept])
        if [one.name for one in pair] != [version, kept] or pair[0].envelope != pair[1].envelope:
            raise OperatorError(f"{name.arn} has changed since it was scanned", "run this command again")
        suffix = "" if finding.id == NULL_VERSION else f"{SEAWEEDFS_VERSIONS_SUFFIX}/v_{finding.id}"
        await _delete_in_filer(filer, build_object_path(name) + suffix)
        remains = bool(await read_headers(store, version))
    if remains:
        raise NotFoundError(f"{filer} did not remove the {finding.kind} {finding.id} of {name.arn}", _FILER_ADVICE)


async def _delete_in_filer(filer: str, path: str) -> None:
    is_url = filer.startswith(("http://", "https://"))
    origin = filer.rstrip("/") if is_url else "http://localhost"
    url = f"{origin}/buckets/{quote_name(path)}?recursive=true&skipChunkDeletion=true"
    connector = aiohttp.TCPConnector(ssl=create_client_context()) if is_url else aiohttp.UnixConnector(filer)
    try:
        async with (
            asyncio.timeout(_FILER_TIMEOUT_SECONDS),
            aiohttp.ClientSession(connector=connector) as session,
            session.delete(URL(url, encoded=True), allow_redirects=False) as response,
        ):
            response.raise_for_status()
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise OperatorError(f"cannot remove {path} through {filer}: {error}", _FILER_ADVICE) from None


def _describe(finding: Finding) -> str:
    other = f"version {finding.kept_version}" if finding.kept_version else "a version"
    description = _DESCRIPTION_BY_STATE[finding.state].format(other=other)
    return f"s3://{finding.bucket}/{finding.key}: {finding.kind} {finding.id} {description}"
