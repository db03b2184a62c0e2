"""A multipart upload in the embedded SeaweedFS, and the states that an interrupted completion leaves."""

import os
from uuid import uuid4

import pytest
from botocore.exceptions import ClientError

from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.layout import MIN_PART_BYTES
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.primitives.digest import sha256
from keystead.services.storage.handlers.uploads import ListedPart, _format_part_list
from keystead.services.storage.records.upload_records import build_upload_record_path
from tests.acceptance.s3_model.targets import NO_RETRIES, create_backend, stranding_new_version

KEY = "dumps/50%+ä.sql"
EARLIER_CONTENT = b"earlier"


class Upload:
    """An upload that is ready for completion, over an earlier object in a new bucket."""

    def __init__(self, service, before="Enabled", after="", **bucket_options):
        """``before`` and ``after`` are set as the bucket's versioning around the write of the earlier object."""
        self._service = service
        self._is_first_version = not before and after == "Enabled"
        self.s3 = service.create_s3_client(retries=NO_RETRIES)
        self.store = create_backend(service, None).client
        self.bucket = f"upload-{uuid4().hex}"
        self.name = {"Bucket": self.bucket, "Key": KEY}
        self.stored_name = {"Bucket": self.bucket, "Key": encode_object_key(KEY)}
        self.content = os.urandom(MIN_PART_BYTES)  # a retry would store a shorter part again, and so share nothing
        self.s3.create_bucket(Bucket=self.bucket, **bucket_options)
        self.set_versioning(before)
        self.s3.put_object(**self.name, Body=EARLIER_CONTENT)
        self.set_versioning(after)
        self.id = self.s3.create_multipart_upload(**self.name)["UploadId"]
        self.put_part(self.content)

    def set_versioning(self, status):
        if status:
            self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": status})

    def put_part(self, content):
        self._etag = self.s3.upload_part(**self.name, UploadId=self.id, PartNumber=1, Body=content)["ETag"]

    def complete(self, **conditions):
        parts = {"Parts": [{"PartNumber": 1, "ETag": self._etag}]}
        return self.s3.complete_multipart_upload(**self.name, UploadId=self.id, MultipartUpload=parts, **conditions)

    def interrupt(self, *, is_recorded=True):
        """Leave the new version beside the upload, and not yet current. Release 0.5 did not record such an attempt."""
        with pytest.raises(ClientError, match="PreconditionFailed"):
            self.complete(IfNoneMatch="*")  # uploads the manifest
        if is_recorded:
            path = build_upload_record_path(ObjectName(self.bucket, KEY), self.id).partition("/")[2]
            digest = sha256(_format_part_list([ListedPart(1, self._etag)]))
            self.store.put_object(Bucket=SYSTEM_BUCKET, Key=f"{path}-attempt", Body=digest)
        if not self.s3.get_bucket_versioning(Bucket=self.bucket).get("Status"):
            self.store.delete_object(**self.stored_name)  # or its entry would be restored over the new one
        with stranding_new_version(self._service, *self.stored_name.values(), is_first=self._is_first_version):
            return self.complete_in_store()

    def complete_in_store(self):
        """Complete the upload without any guard, and return the new version's ID."""
        upload = {**self.stored_name, "UploadId": self.id}
        etags = {part["PartNumber"]: part["ETag"] for part in self.store.list_parts(**upload)["Parts"]}
        parts = {"Parts": [{"PartNumber": number, "ETag": etag} for number, etag in etags.items()]}
        return self.store.complete_multipart_upload(**upload, MultipartUpload=parts).get("VersionId", "null")

    def complete_twice(self):
        return self.interrupt(is_recorded=False), self.complete_in_store()

    def read(self, **arguments):
        return self.s3.get_object(**self.name, **arguments)["Body"].read()

    def list_versions(self):
        return [entry["VersionId"] for entry in self.s3.list_object_versions(Bucket=self.bucket).get("Versions", ())]

    def is_open(self):
        return bool(self.s3.list_multipart_uploads(Bucket=self.bucket).get("Uploads"))
