"""The error for a malformed profile names the field."""

import pytest

from keystead.client.profile_file import parse_profile_file
from keystead.errors import FormatError

SETTINGS = {"region": "a", "endpoint_url": "https://a", "aws_access_key_id": "a", "aws_secret_access_key": "a"}


@pytest.mark.parametrize(
    ("field", "value"),
    [("endpoint_url", "https://a:99999"), ("aws_secret_access_key", "two words"), ("keystead_ca_certificates", "?")],
)
def test_the_field_is_named_without_its_value(field, value):
    lines = [f"{name} = {text}" for name, text in {**SETTINGS, field: value}.items()]
    with pytest.raises(FormatError, match=field) as failure:
        parse_profile_file("\n".join(["[profile app]", *lines]))
    assert value not in str(failure.value)
