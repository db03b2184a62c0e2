"""A pytest plugin that records which items of the AWS KMS service model the boto3 clients of this process cover.

Use ``pytest -p tests.walk.recording`` with a directory in ``WALK_RECORD``. Each process, including each worker of
pytest-xdist, writes a file there at the end. The plugin subscribes to events of boto3's default session, so tests need
no changes.
"""

import os
from pathlib import Path
from typing import Any

import boto3
import pytest

from tests.walk.items import list_covered_items

COVERED_ITEMS: set[str] = set()


def pytest_configure(config: pytest.Config) -> None:
    """Subscribe to the events of all clients."""
    boto3.setup_default_session()
    session = boto3.DEFAULT_SESSION
    assert session is not None
    session.events.register("provide-client-params.kms", _record_request)
    session.events.register("after-call.kms", _record_response)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Write the covered items, one per line."""
    (Path(os.environ["WALK_RECORD"]) / str(os.getpid())).write_text(
        "".join(f"{item}\n" for item in sorted(COVERED_ITEMS))
    )


def _record_request(params: dict[str, Any], context: dict[str, Any], **_: Any) -> None:
    context["members"] = params


def _record_response(http_response: Any, model: Any, context: dict[str, Any], **_: Any) -> None:
    COVERED_ITEMS.update(
        list_covered_items(model, context["members"], http_response.status_code, http_response.content)
    )
