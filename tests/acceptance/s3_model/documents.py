"""Random configuration documents that S3 accepts, and requests that it refuses whatever the bucket contains."""

from datetime import UTC, datetime
from random import Random
from string import ascii_letters, digits

from tests.acceptance.s3_model.client import Request
from tests.acceptance.s3_model.random_requests import FUTURE_DATES, generate_keys
from tests.acceptance.s3_model.reference import Members

_TAG_CHARACTERS = ascii_letters + digits + " +-=._:/@ü語"
_TAG = {"Key": "state", "Value": "draft"}
_RULE = {"ID": "rule", "Status": "Enabled", "Filter": {"Prefix": "a"}, "Expiration": {"Date": FUTURE_DATES[0]}}
_INVALID_RULE_MEMBERS = (
    {"Filter": {"Prefix": "a", "Tag": _TAG}},
    {"Filter": {"Prefix": "a", "ObjectSizeGreaterThan": 1}},
    {"Filter": {"Prefix": "a", "And": {"Tags": [_TAG], "ObjectSizeGreaterThan": 1}}},
    {"Filter": {"Tag": _TAG, "And": {"Prefix": "a", "ObjectSizeGreaterThan": 1}}},
    {"Filter": {"And": {"Tags": [_TAG, _TAG | {"Value": "final"}]}}},
    {"Filter": {"ObjectSizeLessThan": -1}},
    {"Filter": {"Tag": _TAG}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
    {"Prefix": "b"},
    {"Status": "disabled"},
    {"ID": "x" * 256},
    {"Expiration": {"Days": 0}},
    {"Expiration": {"Days": -1}},
    {"Expiration": {"Days": 1, "Date": FUTURE_DATES[0]}},
    {"NoncurrentVersionExpiration": {"NoncurrentDays": 0}},
)
_INVALID_TAG_SETS = (
    [_TAG, _TAG | {"Value": "final"}],
    [{"Key": "k" * 129, "Value": ""}],
    [{"Key": "k", "Value": "v" * 257}],
    [{"Key": f"tag{number}", "Value": ""} for number in range(51)],
)


def generate_configuration(rng: Random) -> tuple[Request, Request]:
    """Return a request that sets a random document, and the request that reads it back."""
    operation, arguments = rng.choice(
        (
            ("bucket_cors", {"CORSConfiguration": {"CORSRules": _generate_cors_rules(rng)}}),
            ("bucket_tagging", {"Tagging": {"TagSet": _generate_tag_set(rng)}}),
            ("bucket_lifecycle_configuration", {"LifecycleConfiguration": {"Rules": _generate_disabled_rules(rng)}}),
        )
    )
    return Request(f"put_{operation}", arguments), Request(f"get_{operation}")


def list_invalid_requests(key: str) -> list[Request]:
    """Return requests with one invalid name, header or document each. ``key`` is a valid name."""
    rule_lists = [
        *([_RULE | members] for members in _INVALID_RULE_MEMBERS),
        [_RULE, _RULE],
        [{"Status": "Enabled", "Filter": {}}],
    ]
    past = datetime(2020, 1, 1, tzinfo=UTC)
    retentions = (
        {"Mode": "governance", "RetainUntilDate": FUTURE_DATES[0]},
        {"Mode": "GOVERNANCE", "RetainUntilDate": past},
    )
    cors_rules = (
        {"AllowedMethods": ["PATCH"], "AllowedOrigins": ["*"]},
        {"AllowedMethods": ["GET"], "AllowedOrigins": ["*a*"]},
    )
    writes = (
        {"Key": "x" * 1025},
        {"Key": "語" * 342},
        {"Key": key, "Metadata": {"long": "x" * 9000}},
        {"Key": key, "Tagging": "state=draft&state=final"},
        {"Key": key, "StorageClass": "standard"},
        {"Key": key, "ObjectLockMode": "GOVERNANCE"},
        {"Key": key, "ServerSideEncryption": "AES128"},
    )
    return [
        *(
            Request("put_bucket_lifecycle_configuration", {"LifecycleConfiguration": {"Rules": rules}})
            for rules in rule_lists
        ),
        *(Request("put_object_tagging", {"Key": key, "Tagging": {"TagSet": tags}}) for tags in _INVALID_TAG_SETS),
        *(Request("put_bucket_tagging", {"Tagging": {"TagSet": tags}}) for tags in _INVALID_TAG_SETS),
        *(Request("put_bucket_cors", {"CORSConfiguration": {"CORSRules": [rule]}}) for rule in cors_rules),
        *(Request("put_object_retention", {"Key": key, "Retention": retention}) for retention in retentions),
        *(Request("put_object", {"Body": b"invalid", **arguments}) for arguments in writes),
        Request("put_object_legal_hold", {"Key": key, "LegalHold": {"Status": "on"}}),
        Request("put_bucket_versioning", {"VersioningConfiguration": {"Status": "Disabled"}}),
    ]


def _generate_text(rng: Random, alphabet: str = _TAG_CHARACTERS) -> str:
    return "t" + "".join(rng.choices(alphabet, k=rng.randint(0, 12))) + "t"


def _generate_tag_set(rng: Random) -> list[Members]:
    keys = {_generate_text(rng) for _ in range(rng.randint(1, 3))}
    return [{"Key": key, "Value": rng.choice(("", _generate_text(rng)))} for key in sorted(keys)]


def _generate_cors_rules(rng: Random) -> list[Members]:
    optional = {
        "ID": _generate_text(rng, ascii_letters + "<&>' "),
        "AllowedHeaders": rng.sample(("*", "x-amz-*", "Content-Type"), 2),
        "ExposeHeaders": ["ETag"],
        "MaxAgeSeconds": rng.choice((0, 1, 86_400)),
    }
    return [
        {
            "AllowedMethods": rng.sample(("GET", "PUT", "POST", "DELETE", "HEAD"), rng.randint(1, 5)),
            "AllowedOrigins": rng.sample(("*", "https://*.example.com", "http://example.org:8080"), rng.randint(1, 3)),
            **{name: value for name, value in optional.items() if rng.random() < 0.5},
        }
        for _ in range(rng.randint(1, 3))
    ]


def _generate_disabled_rules(rng: Random) -> list[Members]:
    """They are disabled because the model does not say which objects most of these filters and actions select."""
    actions = (
        {"Expiration": {"Days": rng.randint(1, 99_999)}},
        {"Expiration": {"Date": rng.choice(FUTURE_DATES)}},
        {"NoncurrentVersionExpiration": {"NoncurrentDays": rng.randint(1, 99)}},
        {"NoncurrentVersionExpiration": {"NoncurrentDays": 1, "NewerNoncurrentVersions": rng.randint(1, 100)}},
    )
    return [
        {"ID": f"rule <{number}>", "Status": "Disabled", "Filter": _generate_filter(rng), **rng.choice(actions)}
        for number in range(rng.randint(1, 3))
    ]


def _generate_filter(rng: Random) -> Members:
    conditions = {
        "Prefix": generate_keys(rng, 1)[0],
        "Tags": _generate_tag_set(rng)[:1],
        "ObjectSizeGreaterThan": rng.choice((1, 65_479, 65_480, 140_000)),
        "ObjectSizeLessThan": rng.choice((140_001, 2**40)),
    }
    chosen = dict(rng.sample(sorted(conditions.items()), rng.randint(1, 4)))
    if len(chosen) > 1:
        return {"And": chosen}
    return {"Tag": chosen["Tags"][0]} if "Tags" in chosen else chosen
