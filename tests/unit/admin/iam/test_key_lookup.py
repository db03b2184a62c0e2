"""A host that is cut off from its database does not blame the key's policy."""

import pytest

from keystead.admin.iam import key_lookup
from keystead.errors import ServiceError, UnreachableError
from keystead.host.endpoint import Endpoint


class FailingClient:
    def request(self, _operation, **_members):
        raise ServiceError("KMSInternalException")


def test_a_failing_service_is_no_refusal(tmp_path, monkeypatch):
    monkeypatch.setattr(key_lookup, "read_endpoint_file", lambda _: Endpoint("http://localhost", "us-east-1"))
    lookup = key_lookup.KeyLookup(key_lookup.LookupOptions(data=tmp_path, region=None, ca_bundle=None), "111122223333")
    lookup.client = FailingClient()
    with pytest.raises(UnreachableError, match="KMSInternalException"):
        lookup.describe("payroll")
