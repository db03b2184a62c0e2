"""Renders reference pages, such as those for the command line and errors: ``python -m tools.render_reference``.

``tests/unit/test_documents.py`` renders them again.
"""

import ast
import inspect
import json
import re
from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Final

from keystead.client.client_model import build_service_model
from keystead.core.metrics import BUCKET_BOUNDS_SECONDS, METRICS
from keystead.core.objects.operations import OPERATIONS as OBJECT_OPERATIONS
from keystead.core.objects.operations import ObjectOperation
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.aws_json.rendering import COMMON_ERROR_STATUSES
from keystead.core.protocols.aws_json.shapes import ERRORS
from keystead.errors import REFUSAL_CLASSES_BY_WIRE_CODE, Refusal
from keystead.host.config import common_schema, module_schema, schema
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import edit_text
from keystead.transport.http.parsing import REJECTION_RESPONSES as HTTP_REFUSALS
from tools import render_findings, render_log_events
from tools.markdown import GENERATED_NOTICE, render_table
from tools.operation_errors import load_errors_by_operation
from tools.render_command_line import render_page as render_command_line_page
from tools.render_life_cycles import render_page as life_cycles_page

REFERENCE: Final = Path(__file__).resolve().parents[1] / "docs" / "reference"
_CONFIGURATION: Final = f"""\
# Configuration

A host has its settings in `keystead.toml`. To [change one](../how-to/systemd.md#change-a-setting), edit it and
run `keystead host apply`.

```toml
{edit_text(None, HostSettings())}```

Keystead generates one file for each service from it, with the fields below. You can also write such a file yourself,
for `keystead serve SERVICE --config FILE`. Unknown fields and wrong types are rejected. Paths are relative to the
working directory of the process.
"""
_OBJECT_STORAGE: Final = """\
# Object storage

The Amazon S3 operations that the storage service supports. See [Store objects](../how-to/store-objects.md) for how to use it, and the
[specification](../../spec/storage-service.md) for how it works.

| Operation | Permission | Use of the KMS key |
| --- | --- | --- |
"""  # noqa: E501 - a line of a page
_S3_OPERATIONS_NOTES: Final = """
Where the table lists a second permission, such as `s3:GetObjectVersion`, that one applies to requests that specify a version. CopyObject and UploadPartCopy also need s3:GetObject on their source. GetObjectAttributes also needs s3:GetObject.
UploadPartCopy needs `kms:Decrypt` on the keys of both its source and its upload. Amazon S3 also requires that permission
to read an object's checksum with HeadObject, but Keystead returns none.
CreateBucket also needs s3:PutBucketTagging if it sets tags, and s3:PutBucketOwnershipControls if it sets object
ownership. Copying an object with its tags also needs s3:GetObjectTagging on the source and s3:PutObjectTagging on the
destination. RewrapObject is a Keystead extension: `POST /BUCKET/KEY?rewrap`, or `keystead objects rewrap`.
A policy that denies s3:UpdateObjectEncryption, or s3:*, also denies RewrapObject. RewrapObject cannot move a locked
object version to another KMS key. It lets its holder [take over any other version](../how-to/store-objects.md#move-objects-to-another-key).

As in Amazon S3:

- Objects under `alias/aws/s3` require only `s3:` permissions, also in session policies and permissions boundaries. A
  service control policy must also allow `kms:GenerateDataKey` and `kms:Decrypt`.
- A request for a missing object returns 404 if the caller has `s3:ListBucket`, and 403 otherwise.
- The root user of the bucket's owner can always read, replace and delete the bucket policy, unless a service control
  policy denies that.
- CreateBucket with Object Lock also needs s3:PutBucketObjectLockConfiguration and s3:PutBucketVersioning.

## Clients

| Client | Configuration |
|---|---|
| AWS CLI, boto3 | Set the environment variables that `keystead env` prints |
| AWS CLI and boto3, for presigned URLs | Select Signature Version 4: `aws configure set default.s3.signature_version s3v4`, or `Config(signature_version="s3v4")` |
| django-storages | Set `AWS_S3_SIGNATURE_VERSION = "s3v4"`. Without it, uploads work, but the URLs of files are rejected |
| AWS SDK for JavaScript v3 | Set the environment variables from `keystead env`, and `forcePathStyle: true` |
| s3fs and minio for Python | Pass the endpoint: `client_kwargs={"endpoint_url": ...}` for s3fs, or `endpoint` and `secure=False` for minio |
| MinIO Client | Name a KMS key by its ID. Set a bucket's policy and default key with another client: `mc` does not sign the body of these requests, so they are rejected. So are `mirror --preserve` and searches by tags or metadata, which ask for MinIO's extended listings |
| rclone | Define a remote of type `s3` with the provider `Other` |
| s3cmd | Pass `--host` and `--host-bucket`. If you do not use TLS, add `--no-ssl` |
| restic | `restic -r "s3:$AWS_ENDPOINT_URL_S3/documents/backup" init`. The page on clients has [more programs](../how-to/clients.md#tested-programs) |
| pyarrow | Use `S3FileSystem(endpoint_override="127.0.0.1:7680", scheme="http", region="us-east-1")`. pyarrow reads Parquet files with range requests |
| docker-registry | Configure `storage.s3` with `region`, `regionendpoint` and `forcepathstyle: true`. If you do not use TLS, add `secure: false` |

## Conditions

Bucket policies and the policies of users, roles and accounts can use these condition keys:

| Condition keys | Value |
| --- | --- |
| `s3:x-amz-server-side-encryption`, `s3:x-amz-server-side-encryption-aws-kms-key-id`, `s3:x-amz-acl`, `s3:x-amz-copy-source`, `s3:x-amz-metadata-directive`, `s3:x-amz-object-ownership`, `s3:x-amz-storage-class`, `s3:x-amz-content-sha256`, `s3:if-match`, `s3:if-none-match` | the request header. Parts inherit the encryption and the ACL of their multipart upload; name the KMS key by its ARN |
| `s3:prefix`, `s3:delimiter`, `s3:max-keys`, `s3:VersionId` | the query parameter, or the version ID in a copy source or a DeleteObjects entry |
| `s3:ResourceAccount`, `aws:ResourceAccount` | the bucket's owner |
| `s3:authType`, `s3:signatureAge`, `s3:signatureversion` | the signature |
| `s3:TlsVersion` | `1.2` over TLS, even if the client uses a newer version |
| `aws:SecureTransport`, `aws:SourceIp`, `aws:UserAgent`, `aws:Referer` | the connection, and headers that the client does not have to sign |
| `aws:PrincipalArn`, `aws:PrincipalAccount`, `aws:PrincipalType`, `aws:PrincipalTag/NAME`, `aws:PrincipalIsAWSService`, `aws:ViaAWSService`, `aws:userid`, `aws:username`, `aws:MultiFactorAuthPresent`, `aws:MultiFactorAuthAge`, `aws:TokenIssueTime`, `aws:SourceIdentity`, `kms:CallerAccount` | the caller |
| `aws:CurrentTime`, `aws:EpochTime`, `aws:RequestedRegion` | time and region; for CreateBucket the region in which the bucket is created |

Condition keys for features that Keystead does not have, such as access points, `aws:SourceVpce` or
`aws:PrincipalOrgID`, are absent from every request.

Other S3 condition keys, such as `s3:ExistingObjectTag/NAME`, cannot be evaluated. A bucket policy that uses an
unsupported S3 condition key is rejected. In the policies of users, roles and accounts, an Allow with an unsupported S3
condition key allows nothing, and a Deny applies as if that condition were absent. `keystead principal check` lists such
policies.

## Input that changes nothing

| Input | What happens |
| --- | --- |
| Encryption headers on UploadPart, UploadPartCopy and CompleteMultipartUpload | accepted if they name the upload's key, and otherwise `InvalidArgument`. An alias and `AES256` stand for the key that they mean now |
| An encryption context that is empty, or has only the object's ARN as `aws:s3:arn` | the same as none |
| An empty header for the ACL, a grant, the encryption, its key, the storage class, tags or a redirect | the same as none, also for policies |
| A metadata or tagging directive outside CopyObject, `x-amz-bypass-governance-retention: false`, and query parameters such as `x-id`, `Version=2006-03-01` and MinIO's `withUpdatedAt` | ignored |
| Reading an ACL | the account that owns the bucket has full control. Its ID is the account ID |
| Setting that ACL, `private`, `bucket-owner-full-control` or `bucket-owner-read` | accepted. Any other ACL is rejected |
| Reading a bucket's acceleration, logging, notifications, replication, payer or website | the answer for a bucket that does not use the feature |

## Not supported

Everything else fails with `NotImplemented`, and is never silently ignored:

| Feature | Notes |
| --- | --- |
| Customer-provided keys (SSE-C), dual-layer encryption, and a client's own encryption context | every object is encrypted with a KMS key (`aws:kms`); `AES256` means the bucket's default key, unless the request also has the ARN of a key |
| Access control lists that grant access | `BucketOwnerEnforced` is the only object ownership; use policies instead |
| Event notifications, replication, access logs, transfer acceleration, Requester Pays, inventories, metrics, GetBucketPolicyStatus, appending to an object | |
| HTML form uploads, S3 Select, torrents, website hosting, archive storage classes (`GLACIER`, `DEEP_ARCHIVE`) in uploads and lifecycle rules, S3 Express | |
| Signature Version 2, including presigned URLs | boto3 creates such URLs unless you configure it: `Config(signature_version="s3v4")` |
| MFA delete, and `x-amz-` headers that would restrict a request, such as `x-amz-mfa` | ignoring them would bypass the restriction |

## Differences

| Topic | How it differs from Amazon S3 |
| --- | --- |
| Length of object keys | at most 1,024 bytes, in which `/`, `.`, `[` and `\\` count twice |
| Parts of a multipart upload | at most 9,999 |
| ETag | the ETag of the encrypted object; the suffix `-0` tells clients that it is not the MD5 of the content |
| Checksums | verified on upload, but never returned, not even by GetObjectAttributes; downloads are verified by authenticated encryption |
| Owners in listings | omitted |
| Permissions | GetObject and HeadObject return the Object Lock headers and the number of tags without a further Allow, but not after a Deny of the actions that read them. A Deny of `s3:DeleteObject` or `s3:DeleteObjectVersion` stops the deletion of an unversioned object, as in Amazon S3, and here also that of the version `null` while versioning is suspended |
| Policies that require conditional requests | DeleteObjects, and a request with an empty `If-Match`, have no `s3:if-match`. `s3:ObjectCreationOperation` is not supported, so such a policy denies multipart uploads |
| A revoked session | `InvalidToken`, like a malformed session token. In AWS, sessions are revoked with a policy, which gives `AccessDenied` |
| Keys with control characters | listed correctly by ListObjects. If the object store is SeaweedFS, listings of versions and uploads show `�` for these characters, and a page of versions that ends with such a key makes the next page skip entries: do not use these keys in versioned buckets |
| Versions stored while versioning was suspended | may be listed last if the versions of their object fill more than one page |
| Versions, conditional requests, lifecycle, Object Lock | provided by the object store behind the service. Requests that it would handle incorrectly [are rejected](object-stores.md), such as a change of tags that its lifecycle rules would not see |
| `TransitionDefaultMinimumObjectSize` of lifecycle rules | has no effect, and is always reported as `all_storage_classes_128K` |
| Lifecycle rules with the object store of `keystead up` | run once an hour; a rule with a transition is rejected, because that store has no storage classes |
| Disk space with the object store of `keystead up` | the space of deleted objects is reclaimed within 15 minutes, once they make up a third of a volume file. With less than 1 % of the disk free, the store accepts no more objects and reclaims only the space of deleted buckets: empty and delete a bucket, or free space elsewhere. If the disk was completely full, `keystead up` restarts the store once there is space again |
| Default encryption | GetBucketEncryption returns the rule that was set, or else `aws:kms` with `alias/aws/s3`. Objects always report `aws:kms`, because clients would otherwise compare the ETag with an MD5. `BucketKeyEnabled` and `BlockedEncryptionTypes` have no effect |
| Encryption context | `aws:s3:arn` is always the object's ARN, even with `BucketKeyEnabled`. A new Deny on the bucket's ARN as `kms:EncryptionContext:aws:s3:arn` is therefore refused: use `StringLike` with `arn:aws:s3:::BUCKET/*`. `keystead principal check` warns of a stored one in identity policies, and `keystead policy explain` also in a key's policy |
| Public access block | accounts have none, and new buckets have one. Anonymous requests are always rejected, so it concerns only [policies that admit every account](../../spec/storage-service.md#public-access-block). Protect an older bucket with `aws s3api put-public-access-block`. `BlockPublicAcls` and `IgnorePublicAcls` have no effect |
| CORS | a web page can read only the responses that the bucket's CORS rules allow. If the bucket has no rules, a page can read no response |
| Records of changed objects and of uploads | deleted with their object, upload or bucket. After an overwrite or a lifecycle rule, a daily sweep deletes them, usually within two days |
| A damaged record of a changed object | `InvalidObjectState`, until it is restored or the object is replaced |
| Changes of tags and metadata | the first change in a bucket takes a second |
| DeleteObjects | reports each denied object as an error, but fails as a whole if all are denied and the caller may not list the bucket |
| Copying an object onto itself | moves it to the named key, or else to the bucket's default key. If the key stays the same, versioning is not enabled and the object's version ID is `null`, the copy only changes its metadata and keeps its modification time |
| Pages of listings | a page that takes more than 10 seconds ends early, with `IsTruncated` |
| Slow clients | a download may pause for any time. But while 256 uploads and downloads are running, a client below 256 KiB per second may be disconnected to admit a new one |
| Overwriting or deleting an object while it is read | a download that pauses may fail, unless the bucket keeps the version. No response mixes two objects |
"""  # noqa: E501 - rows of tables
_RELOADED_FILES: Final = """
## Files that are read again

Changes to these files take effect without a restart, within the given time. If a file is invalid or unreadable, the
service continues with the previous content, and logs the failed reload as an event whose name ends in `_not_followed`.

| File | Read by | Within | What changes |
| --- | --- | --- | --- |
| The service's configuration | coordinator, authentication service, front end, link | 1 s | fields marked "reloaded at runtime" |
| `tls_cert`, `tls_key` | front end | 1 s | the certificate of new connections; logged as `certificate_renewed` |
| `domain_directory` | authentication service, front end, key store service, link | 1 s | the state of the domain |
| `partners` and its domain directories | modules | 0.25 s | the domains of other regions |
| `pin` | modules | at once | the domain that a blank module may join |
| `directory` of the authentication service | authentication service | 0.5 s | principals and their credentials |
| `modules.toml` in the data directory | `keystead up` | 0.5 s | the modules that run on this host |

The following files are read only at startup. Restart the service after you change one:

| File | Why |
| --- | --- |
| `operator_key`, `signing_key` | It is the identity of the process in its sessions and connections. |
| `attestation_roots`, `key_stores` of a module | Only a restart can change which services a module trusts. |
| `backing`, and the files that it names | They apply to open sessions with HSMs and proxies. |
| Every other field of a configuration | They define sockets, databases and limits, which are set up at startup. |

`keystead up` keeps its options in `keystead.toml` in its data directory, except `--dev` and a port of 0. To turn
something off, edit that file. A start applies it, or uses the last settings that worked if the edit does not.
`keystead host apply` applies it while `keystead up` runs, except addresses, TLS, and the services with a port for clients.

Each service opens its log in `logs/` at startup and appends to it. To rotate a log, copy it and then truncate it.
"""  # noqa: E501 - rows of tables
_CLIENT_ERRORS_INTRODUCTION: Final = """\
# Errors

## Errors for clients

Error names and their meanings match the AWS KMS API. The `__type` field of the response body contains the name of the
error. Responses to internal errors contain no details; the front end logs the request ID and the type of the error.

"""
_HTTP_ERRORS_INTRODUCTION: Final = """
Invalid HTTP requests are rejected before their operation is read, and the connection is closed
([HTTP at the front end](../../spec/http.md)):

"""
_REFUSALS_INTRODUCTION: Final = """
## Refusals between services

A refusal is an error that one service returns to another. A refused request has no effect. The numbers are part of the
protocol and are never reused.

"""
_METRICS: Final = """\
# Metrics

[Health and metrics](../how-to/health-and-metrics.md) explains how to scrape these metrics with Prometheus, and which
ones to watch. Metrics contain only numbers and names chosen by Keystead or its operators, never account IDs or key IDs.

A metric has no sample until its first event. Counters restart at zero when the process restarts.
"""
_SCHEMAS: Final = (common_schema, module_schema, schema)
_LIMIT_PHRASES = {
    "ge": "at least {}",
    "gt": "more than {}",
    "le": "at most {}",
    "min_length": "length at least {}",
    "max_length": "length at most {}",
}
_COMMON_BASES: Final = {"BaseServiceConfiguration", "CachingServiceConfiguration"}


def render_configuration_page() -> str:
    """Return every field of every service's configuration."""
    tree = ast.parse("".join(map(inspect.getsource, _SCHEMAS)))
    classes = {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}
    sections = (
        _render_configuration_section(node, classes) for name, node in classes.items() if name not in _COMMON_BASES
    )
    return _CONFIGURATION + GENERATED_NOTICE + _RELOADED_FILES + "".join(sections)


def render_errors_page() -> str:
    """Return the errors that clients and peers get."""
    errors = load_errors_by_operation()
    modelled = {name for row in OPERATIONS for name in errors[row]} - COMMON_ERROR_STATUSES.keys()
    statuses = {**COMMON_ERROR_STATUSES, **{name: ERRORS[name].status for name in modelled}}
    return (
        _CLIENT_ERRORS_INTRODUCTION
        + render_table(
            ("Error", "HTTP status"), ((f"`{name}`", str(status)) for name, status in sorted(statuses.items()))
        )
        + _HTTP_ERRORS_INTRODUCTION
        + render_table(("Error", "HTTP status", "Message"), map(_format_http_rejection, HTTP_REFUSALS.values()))
        + _REFUSALS_INTRODUCTION
        + render_table(
            ("Number", "Refusal", "Meaning"),
            (_format_refusal(number) for number in sorted(REFUSAL_CLASSES_BY_WIRE_CODE)),
        )
        + GENERATED_NOTICE
    )


def render_metrics_page() -> str:
    """Return every metric of every process."""
    bounds = ", ".join(f"{bound:g}" for bound in BUCKET_BOUNDS_SECONDS)
    sections = []
    for process in dict.fromkeys(metric.process for metric in METRICS.values()):
        rows = (
            (f"`{metric.name}`", metric.kind, ", ".join(f"`{label}`" for label in metric.labels), metric.meaning)
            for metric in METRICS.values()
            if metric.process == process
        )
        title = f"{process[0].upper()}{process[1:]}"
        sections.append(f"\n## {title}\n\n" + render_table(("Metric", "Type", "Labels", "Meaning"), rows))
    return f"{_METRICS}\nHistogram buckets end at {bounds} seconds.\n{GENERATED_NOTICE}" + "".join(sections)


def render_object_storage_page() -> str:
    """Return the page on the storage service."""
    rows = [
        f"| {operation.name} | {_format_permissions(operation)} | {operation.key_use.value} |\n"
        for operation in sorted(OBJECT_OPERATIONS.values(), key=lambda operation: operation.name)
    ]
    return _OBJECT_STORAGE + "".join(rows) + _S3_OPERATIONS_NOTES


def _format_permissions(operation: ObjectOperation) -> str:
    names = dict.fromkeys(name for name in (operation.permission, operation.version_permission) if name)
    return ", ".join(f"`{name}`" for name in names)


PAGES: Final[Mapping[Path, Callable[[], str]]] = {
    REFERENCE / "command-line.md": render_command_line_page,
    REFERENCE / "configuration.md": render_configuration_page,
    REFERENCE / "errors.md": render_errors_page,
    REFERENCE / "life-cycles.md": life_cycles_page,
    REFERENCE / "metrics.md": render_metrics_page,
    REFERENCE / "object-storage.md": render_object_storage_page,
    render_findings.PAGE: render_findings.render_page,
    render_log_events.PAGE: render_log_events.render_page,
}
"""Each page's file, and the function that renders it."""


def _format_default(value: ast.expr) -> str:
    """Return the default value as written; for a constant, its value."""
    constants = {name: constant for module in _SCHEMAS for name, constant in vars(module).items()}
    return repr(constants[value.id]) if isinstance(value, ast.Name) else ast.unparse(value)


def _format_type(annotation: ast.expr) -> str:
    """Return the type of a field, without the mark for ``keystead up``, followed by its limits in words."""
    text = ast.unparse(annotation)
    plain = re.sub(r"Annotated\[(.*), msgspec.Meta\(.*\)\]", r"\1", text)
    limits = [
        _LIMIT_PHRASES[node.arg].format(ast.unparse(node.value))
        for node in ast.walk(annotation)
        if isinstance(node, ast.keyword) and node.arg in _LIMIT_PHRASES
    ]
    return ", ".join([f"`{plain}`", *limits])


def _list_class_body(struct: ast.ClassDef, classes: Mapping[str, ast.ClassDef]) -> list[ast.stmt]:
    common = [ast.unparse(base) for base in struct.bases if ast.unparse(base) in _COMMON_BASES]
    return [*struct.body, *chain.from_iterable(_list_class_body(classes[name], classes) for name in common)]


def _render_configuration_section(struct: ast.ClassDef, classes: Mapping[str, ast.ClassDef]) -> str:
    """Return the section for a class. Fields of a common base class come last, because it has no section."""
    title = (ast.get_docstring(struct) or "").rstrip(".")
    body = _list_class_body(struct, classes)
    rows = []
    for index, node in enumerate(body):
        if isinstance(node, ast.AnnAssign):
            default = "required" if node.value is None else f"`{_format_default(node.value)}`"
            rows.append(
                (
                    f"`{ast.unparse(node.target)}`",
                    _format_type(node.annotation),
                    default,
                    _read_field_docstring(body[index + 1 : index + 2]),
                )
            )
    cells = ((name, kind.replace("|", "\\|"), default, meaning) for name, kind, default, meaning in rows)
    return f"\n## {title}\n\n" + render_table(("Field", "Type", "Default", "Meaning"), cells)


def _read_field_docstring(following: Sequence[ast.stmt]) -> str:
    for node in following:
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            return str(node.value.value).replace("``", "`")
    return ""


def _format_http_rejection(response: bytes) -> tuple[str, str, str]:
    head, _, body = response.partition(b"\r\n\r\n")
    error = json.loads(body)
    return f"`{error['__type']}`", head.split()[1].decode(), error["message"]


def _format_refusal(number: int) -> tuple[str, str, str]:
    kind: type[Refusal] = REFUSAL_CLASSES_BY_WIRE_CODE[number]
    return str(number), f"`{kind.__name__}`", (inspect.getdoc(kind) or "").splitlines()[0]


CLIENT_MODEL: Final = (
    REFERENCE.parents[1] / "client/src/keystead_client/models/keystead-client/2026-12-20/service-2.json"
)
"""The service model that the client library brings along."""


def render_client_model() -> str:
    """Return the model that ``keystead client-model`` writes, with a line for each member."""
    return json.dumps(build_service_model(), indent=1, sort_keys=True) + "\n"


if __name__ == "__main__":
    CLIENT_MODEL.write_text(render_client_model())
    for path, make in PAGES.items():
        path.write_text(make())
