"""The operations of KMIP. All of them need a registered certificate."""

import pytest

from keystead.core.kmip.constants import Operation, Reason
from tests.unit.access.installation import DENYING_POLICIES, UNKNOWN_KMIP_CLIENT, USER, replace_policies
from tests.unit.access.kmip_requests import prepare_request, send

NEED_NO_PERMISSION = {Operation.QUERY, Operation.DISCOVER_VERSIONS}
"""They describe only the server."""


def test_the_service_has_no_other_operations(installation):
    assert installation.kmip_operations.handlers.keys() == set(Operation)


@pytest.mark.parametrize("operation", Operation, ids=lambda operation: operation.name)
def test_an_operation_needs_a_certificate_and_a_permission(installation, operation):
    item = prepare_request(installation, operation)
    before = installation.read_state()

    assert send(installation, item, UNKNOWN_KMIP_CLIENT).reason == Reason.AUTHENTICATION_NOT_SUCCESSFUL
    expected = None if operation in NEED_NO_PERMISSION else Reason.PERMISSION_DENIED
    for policies in DENYING_POLICIES:
        with replace_policies(installation.credentials, USER, policies):
            assert send(installation, item).reason == expected, policies
    assert installation.read_state() == before

    result = send(installation, item)
    assert result.reason is None, result.message
