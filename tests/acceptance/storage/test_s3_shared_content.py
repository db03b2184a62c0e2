"""No interrupted or repeated completion of an upload lets a later deletion destroy an acknowledged object."""

import asyncio
import json
from functools import partial
from urllib.parse import quote

import pytest
from botocore.exceptions import ClientError

from keystead.core.objects.documents import encode_document, parse_document
from keystead.host.object_store import FILER_SOCKET, load_request_signer
from keystead.host.system import HostClock
from keystead.services.storage.store.object_store import ObjectStore, build_store_unavailable_error
from keystead.services.storage.workarounds import completions
from tests.acceptance.interrupted_uploads import EARLIER_CONTENT, KEY, Upload
from tests.acceptance.s3_model.targets import (
    create_backend,
    delete_all_but_current,
    reclaim_space,
    unmounted_volumes,
)
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.simulators.simulated_host import SeededRandomness
from tests.simulators.storage_service import FakeKms, PermissiveAuthorizer, make_storage_service, send_s3_request
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("shared-content")]


@pytest.fixture(scope="module")
def installation(tmp_path_factory):
    with running_keystead(tmp_path_factory.mktemp("shared") / "data", "--storage", "--storage-port", "0") as service:
        yield service


class CompletionLosingStore(ObjectStore):
    async def read(self, method, name, query="", headers=None, body=b""):
        if method == "POST" and query.startswith("uploadId"):
            raise build_store_unavailable_error()
        return await super().read(method, name, query, headers, body)


def run_in_this_process(installation, upload, scenario):
    """Run a scenario against a storage service whose connection to the real store breaks at each completion."""
    backend, randomness = create_backend(installation, None), SeededRandomness(1, upload.bucket)
    store = CompletionLosingStore(backend.url, load_request_signer(backend.credentials, "us-east-1"), HostClock())
    keys = FakeKms(randomness)

    async def run():
        service = make_storage_service(store, keys, PermissiveAuthorizer(keys.create_key(1)), HostClock(), randomness)
        await store.start()
        try:
            await scenario(partial(send_s3_request, service), quote(f"/{upload.bucket}/{KEY}"))
        finally:
            await store.close()

    asyncio.run(run())


def repair(upload, *options):
    """Return the command's findings in the bucket of this upload."""
    result = run_keystead_command("objects", "repair", "--json", *map(str, options))
    assert result.stdout, result.stderr
    findings = json.loads(result.stdout)["findings"]
    assert result.returncode == any(finding["state"] != "repaired" for finding in findings)
    return [(finding["id"], finding["state"]) for finding in findings if finding["bucket"] == upload.bucket]


def test_an_acknowledged_retry_survives_the_deletion_of_everything_else(installation):
    uploads = [Upload(installation, *versioning) for versioning in (("Enabled", ""), ("", "Enabled"), ("", ""))]
    for upload in uploads:
        version = upload.interrupt()
        assert upload.complete().get("VersionId", "null") == version
        assert not upload.is_open()
        delete_all_but_current(upload.s3, upload.bucket)
    reclaim_space(installation)
    assert all(upload.read() == upload.content for upload in uploads)


@pytest.mark.parametrize(("after", "is_recorded"), [("Suspended", True), ("", False)], ids=["suspended", "release 0.5"])
def test_a_retry_fails_while_reads_return_the_earlier_object(installation, after, is_recorded):
    upload = Upload(installation, after=after)
    upload.interrupt(is_recorded=is_recorded)
    with pytest.raises(ClientError, match="Upload the object again"):
        upload.complete()
    assert upload.read() == EARLIER_CONTENT
    assert len(upload.list_versions()) == 2


@pytest.mark.parametrize("versioning", ["", "Enabled"])
def test_a_retry_fails_after_another_write(installation, versioning):
    """Without versions, that write has deleted the content of the parts."""
    upload = Upload(installation, versioning)
    upload.interrupt()
    upload.s3.put_object(**upload.name, Body=b"later")
    with pytest.raises(ClientError, match="Upload the object again"):
        upload.complete()
    assert upload.read() == b"later"


def test_a_retry_with_other_parts_fails(installation):
    upload = Upload(installation)
    upload.interrupt()
    upload.put_part(b"other")
    with pytest.raises(ClientError, match="Upload the object again"):
        upload.complete()


def test_a_completion_with_an_unknown_outcome_is_not_sent_again(installation):
    async def scenario(send, path):
        created = await send("POST", f"{path}?uploads")
        path += f"?uploadId={parse_document(created.content).findtext('{*}UploadId')}"
        etag = (await send("PUT", f"{path}&partNumber=1", {}, b"part")).headers["etag"]
        parts = encode_document("CompleteMultipartUpload", {"Part": {"PartNumber": "1", "ETag": etag}})
        assert b"ServiceUnavailable" in (await send("POST", path, {}, parts)).content
        assert b"Upload the object again" in (await send("POST", path, {}, parts)).content

    run_in_this_process(installation, Upload(installation), scenario)


def test_a_rejected_completion_can_be_repeated(installation):
    upload = Upload(installation)
    with pytest.raises(ClientError, match="PreconditionFailed"):
        upload.complete(IfNoneMatch="*")
    upload.complete()
    assert upload.read() == upload.content


def test_versions_that_share_content_can_only_be_deleted_together(installation):
    upload = Upload(installation)
    pair = [{"Key": KEY, "VersionId": version} for version in upload.complete_twice()]
    with pytest.raises(ClientError, match="NoSuchUpload"):
        upload.complete()
    for version in pair:
        with pytest.raises(ClientError, match="objects repair"):
            upload.s3.delete_object(Bucket=upload.bucket, **version)
        assert upload.s3.delete_objects(Bucket=upload.bucket, Delete={"Objects": [version]})["Errors"]
    upload.s3.delete_objects(Bucket=upload.bucket, Delete={"Objects": pair})
    assert upload.read() == EARLIER_CONTENT


def test_repair_keeps_the_acknowledged_version_with_its_id(installation):
    current, noncurrent, after_null = (
        Upload(installation),
        Upload(installation),
        Upload(installation, after="Suspended"),
    )
    duplicate, acknowledged = current.complete_twice()
    kept = {current: acknowledged, noncurrent: noncurrent.complete_twice()[1]}
    noncurrent.s3.delete_object(**noncurrent.name)
    after_null.interrupt(is_recorded=False)
    after_null.set_versioning("Enabled")
    kept[after_null] = after_null.complete_in_store()
    assert repair(current, "--data", installation.data, "--dry-run") == [(duplicate, "shared")]
    first, second = run_twice(run_keystead_command, "objects repair", "--data", installation.data)
    assert (duplicate, "repaired") in [(finding["id"], finding["state"]) for finding in first["findings"]]
    assert second["findings"] == []
    reclaim_space(installation)
    for upload, version in kept.items():
        assert upload.list_versions()[:-1] == [version]
        assert upload.read(VersionId=version) == upload.content


def test_neither_a_deletion_nor_repair_weakens_a_legal_hold(installation):
    upload = Upload(installation, ObjectLockEnabledForBucket=True)
    duplicate, acknowledged = upload.complete_twice()
    upload.s3.put_object_legal_hold(**upload.name, VersionId=duplicate, LegalHold={"Status": "ON"})
    both = [{"Key": KEY, "VersionId": version} for version in (duplicate, acknowledged)]
    assert len(upload.s3.delete_objects(Bucket=upload.bucket, Delete={"Objects": both})["Errors"]) == 2
    assert repair(upload, "--data", installation.data) == [(duplicate, "locked")]
    upload.s3.put_object_legal_hold(**upload.name, VersionId=acknowledged, LegalHold={"Status": "ON"})
    assert repair(upload, "--data", installation.data) == [(duplicate, "repaired")]


def test_an_older_store_keeps_a_completed_upload_until_it_is_repaired(installation, monkeypatch):
    upload, running = Upload(installation, ""), Upload(installation)
    upload.interrupt()
    backend = create_backend(installation, None)
    monkeypatch.setattr(completions, "_MIN_VERSION_WITH_SAFE_ABORT", (99, 0))

    async def abort(send, path):
        assert b"objects repair" in (await send("DELETE", f"{path}?uploadId={upload.id}")).content

    run_in_this_process(installation, upload, abort)
    own_store = ("--object-store", backend.url, "--credentials", backend.credentials)
    assert repair(upload, *own_store, "--filer", installation.data / FILER_SOCKET) == [(upload.id, "repaired")]
    reclaim_space(installation)
    assert upload.read() == upload.content
    assert running.is_open()


def test_missing_content_is_reported_as_lost_only_while_the_store_serves_other_content(installation):
    upload = Upload(installation)
    version = upload.complete()["VersionId"]
    with unmounted_volumes(installation, upload.bucket):
        for arguments in ({}, {"Range": "bytes=1-2"}):
            with pytest.raises(ClientError, match=r"InvalidObjectState.*is lost"):
                upload.read(**arguments)
        assert repair(upload, "--data", installation.data) == [(version, "lost")]
        with unmounted_volumes(installation, "keystead-system"), pytest.raises(ClientError, match="ServiceUnavailable"):
            upload.read()


@pytest.mark.soak
def test_content_that_was_deleted_with_another_version_is_reported_as_lost(installation):
    upload = Upload(installation)
    duplicate, acknowledged = upload.complete_twice()
    assert upload.read() == upload.content
    upload.store.delete_object(**upload.stored_name, VersionId=duplicate)
    reclaim_space(installation)
    with pytest.raises(ClientError, match=r"InvalidObjectState.*is lost"):
        upload.read()
    upload.s3.delete_object(**upload.name, VersionId=acknowledged)
