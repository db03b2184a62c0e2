"""A profile file cannot send credentials over the network in clear text."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from keystead.client import import_profile
from keystead.errors import ForbiddenError


def test_a_profile_with_a_remote_http_endpoint_is_refused(monkeypatch):
    profile = Mock(services={"kms": "http://keys.example"})
    monkeypatch.setattr(import_profile.profile_file, "parse_profile_file", lambda _: profile)
    with pytest.raises(ForbiddenError, match="https"):
        import_profile._read_profile(Path(__file__), "work")  # noqa: SLF001
