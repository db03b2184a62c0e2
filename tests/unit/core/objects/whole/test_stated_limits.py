"""An error about a bucket's name, an object's key or its metadata states the limit that was exceeded."""

import pytest

from keystead.core.objects.bucket_creation import check_new_bucket_name
from keystead.core.objects.descriptions import parse_object_metadata_headers
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import check_bucket_name
from keystead.errors import ServiceError


@pytest.mark.parametrize(
    ("check", "value", "limit"),
    [
        (check_bucket_name, "ab", "3 to 63 lower-case letters"),
        (check_new_bucket_name, "xn--bucket", "Remove 'xn--'"),
        (encode_object_key, "/" * 513, "1024 bytes .* counts twice"),
        (parse_object_metadata_headers, {"x-amz-meta-a": "b" * 2_048}, "2049 bytes, and the limit is 2048"),
    ],
)
def test_the_error_states_the_limit(check, value, limit: str) -> None:
    with pytest.raises(ServiceError, match=limit):
        check(value)
