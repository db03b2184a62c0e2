"""``keystead login`` accepts roles and issuers by the names that Keystead displays."""

import pytest

from keystead.client.login.names import expand_issuer_name, expand_role_name
from keystead.errors import ForbiddenError, UsageError


def test_a_role_is_given_by_name_or_arn() -> None:
    assert expand_role_name("people") == expand_role_name("role/people") == "arn:aws:iam:::role/people"
    assert expand_role_name("role") == "arn:aws:iam:::role/role"
    assert expand_role_name("arn:aws:iam::123456789012:role/a") == "arn:aws:iam::123456789012:role/a"


@pytest.mark.parametrize("name", ["", "role/", "user/ada", "people/ada", "two words", "x" * 65])
def test_other_names_are_rejected_before_a_sign_in(name: str) -> None:
    with pytest.raises(UsageError, match="not the name of a role"):
        expand_role_name(name)


def test_an_issuer_is_given_by_url_or_by_its_default_name() -> None:
    assert expand_issuer_name("login.example/realms/acme") == "https://login.example/realms/acme"
    assert expand_issuer_name("http://localhost:8080") == "http://localhost:8080"
    with pytest.raises(ForbiddenError, match="does not begin with a host name"):
        expand_issuer_name("acme")
