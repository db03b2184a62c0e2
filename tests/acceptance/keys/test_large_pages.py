"""A page that does not fit into a frame comes back shorter."""

import pytest

from tests.acceptance.quotas import LONGEST_DESCRIPTION
from tests.acceptance.service import running_keystead

pytestmark = pytest.mark.slow


def test_keys_with_the_longest_description_are_listed_with_the_highest_limit(tmp_path):
    with running_keystead(tmp_path / "data") as service:
        client = service.create_client()
        keys = [client.create_key(Description=LONGEST_DESCRIPTION)["KeyMetadata"]["KeyId"] for _ in range(270)]
        pages = client.get_paginator("list_keys").paginate(PaginationConfig={"PageSize": 1_000})
        assert list(pages.search("Keys[].KeyId")) == sorted(keys)
