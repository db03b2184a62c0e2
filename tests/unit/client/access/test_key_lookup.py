"""A host that is cut off from its database does not blame the key's policy."""

import pytest

from keystead.client.access import key_lookup
from keystead.errors import ServiceError, UnreachableError


class FailingClient:
    def request(self, _operation, **_members):
        raise ServiceError("KMSInternalException")


def test_a_failing_service_is_no_refusal():
    lookup = key_lookup.KeyLookup("http://localhost", "us-east-1", "111122223333", FailingClient)
    with pytest.raises(UnreachableError, match="KMSInternalException"):
        lookup.describe("payroll")
