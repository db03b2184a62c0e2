"""Request ids."""

import re

from keystead.core.request_ids import RequestIdGenerator, derive_event_id, format_request_id
from tests.simulators.simulated_host import SeededRandomness


def test_request_ids_are_unique_random_uuids() -> None:
    """Of version 4, also across batches."""
    ids = RequestIdGenerator(SeededRandomness(1, "ids"))
    made = [format_request_id(ids.generate()).decode() for _ in range(600)]
    assert len(set(made)) == len(made)
    assert all(re.fullmatch("[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", one) for one in made)


def test_event_ids_derive_from_request_ids() -> None:
    """As UUIDs of version 5."""
    assert derive_event_id((7).to_bytes(16, "big")) == "b77b6766-7b16-53ea-9c95-e8cd818f332f"
    assert derive_event_id((8).to_bytes(16, "big")) == "fe573481-108a-503c-aa57-b81a8d07231c"
