"""ReplicateKey in a single region. ``tests/simulation`` covers several regions."""

import pytest

from tests.simulators.operations import SimulatedService, expect_service_error


@pytest.mark.parametrize(
    ("multi_region", "words"),
    [(True, "Region us-west-2 is not supported."), (False, "{} is not a multi-region primary key.")],
)
def test_unsupported_replications_are_refused(*, multi_region: bool, words: str) -> None:
    """To an unknown region, or of a single-Region key. The offer is not recorded."""
    service = SimulatedService()
    key_id = service.create(multi_region=multi_region)
    with expect_service_error("UnsupportedOperationException", words.format(service.read_key_metadata(key_id).arn)):
        service.call("ReplicateKey", key_id=key_id, replica_region="us-west-2")
    assert service.read_key_metadata(key_id).generation == 1
