"""The life of a KMIP client's certificates, against a running service."""

import pytest

from keystead.core.kmip.constants import Operation, Reason
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_probes import (
    is_rejected,
    register_secret,
)
from tests.acceptance.kmip_setup import add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import read_status_json, run_keystead_command

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("kmip")]


def test_a_revocation_ends_an_open_connection_and_spares_the_renewed_certificate(kmip_service, tmp_path):
    data = ("--data", str(kmip_service.data))
    old = add_client(kmip_service, "renewing", tmp_path / "old", "--days", "10")
    new = add_client(kmip_service, "renewing", tmp_path / "new", command="renew")
    with KmipClient(old) as with_old, KmipClient(new) as with_new:
        identifier = register_secret(with_old, b"disk password")
        assert with_old.get(identifier) == with_new.get(identifier) == b"disk password"
        warnings = read_status_json(kmip_service.data)["warnings"]
        assert any(f"KMIP client {old.arn} expires in 10 days" in warning for warning in warnings)
        assert (
            run_keystead_command("kmip", "revoke", "renewing", "--fingerprint", old.fingerprint, *data).returncode == 0
        )

        def is_refused():
            try:
                reason = with_old.call_for_result_reason(
                    kmip.make_batch_item(Operation.GET, kmip.make_unique_identifier(identifier))
                )
            except OSError:  # the service has closed the idle connection first
                return True
            return reason == Reason.AUTHENTICATION_NOT_SUCCESSFUL

        wait_until(is_refused)
        assert with_new.get(identifier) == b"disk password"
    wait_until(lambda: is_rejected(old))
