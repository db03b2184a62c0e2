"""Looking up keys and their names."""

import pytest

from keystead.client.access import key_lookup
from keystead.client.kms_client import KmsClient
from keystead.errors import ServiceError, UnreachableError


class FailingClient:
    def request(self, _operation, **_members):
        raise ServiceError("KMSInternalException")


def test_a_failing_service_is_no_refusal():
    lookup = key_lookup.KeyLookup("http://localhost", "us-east-1", "111122223333", FailingClient)
    with pytest.raises(UnreachableError, match="KMSInternalException"):
        lookup.describe("payroll")


class AliasService:
    """Serves ListAliases for an account in which key N has the names N and N-new. Key 0 has been destroyed."""

    list_all, iter_all = KmsClient.list_all, KmsClient.iter_all

    def __init__(self, key_count):
        self.requests = 0
        self.aliases = [
            {"AliasName": f"alias/{number:05}{suffix}", "TargetKeyId": format_arn(number)[-36:]}
            for number in range(1, key_count)
            for suffix in ("", "-new")
        ]

    def request(self, _operation, **members):
        self.requests += 1
        if "KeyId" not in members:
            start = members.get("Marker", 0)
            end = start + members["Limit"]
            return {"Aliases": self.aliases[start:end], "Truncated": end < len(self.aliases), "NextMarker": end}
        if found := [alias for alias in self.aliases if alias["TargetKeyId"] == members["KeyId"][-36:]]:
            return {"Aliases": found}
        raise ServiceError("NotFoundException")


def format_arn(number):
    return f"arn:aws:kms:us-east-1:111122223333:key/00000000-0000-4000-8000-{number:012}"


@pytest.mark.parametrize(("stored", "wanted", "max_requests"), [(3000, 2, 2), (3000, 20, 23), (300, 300, 6)])
def test_finding_names_costs_what_the_wanted_keys_need(stored, wanted, max_requests):
    service = AliasService(stored)
    lookup = key_lookup.KeyLookup("http://localhost", "us-east-1", "111122223333", lambda: service)
    numbers = range(stored - wanted + 1, stored)
    names = key_lookup.fetch_key_names(lambda *_: lookup, map(format_arn, (0, *numbers)))
    assert names == {format_arn(number): f"{number:05}-new" for number in numbers}
    assert service.requests <= max_requests
