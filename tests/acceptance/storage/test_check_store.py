"""``keystead objects check-store`` on the embedded object store, and on one that is made to misbehave."""

import asyncio
import json
import socket
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from keystead.admin.objects.store_check.command import CheckOutcome, _format_report, choose_exit_status, run_checks
from keystead.host.data_directory import OBJECT_STORE_READER_CREDENTIALS_FILE
from keystead.host.object_store import load_request_signer
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.services.storage.store.object_store import ObjectStore, StoreError
from tests.acceptance.object_cleanup import Backend
from tests.acceptance.service import Service
from tests.acceptance.storage.store_check import check_store, list_temporary_buckets

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]


@pytest.fixture
def backend(storage: Service) -> Backend:
    """Return direct access to the embedded object store."""
    configuration = tomllib.loads((storage.data / "run" / "storage.toml").read_text())
    return Backend(configuration["object_store"], storage.data / configuration["object_store_credentials"])


def test_the_embedded_store_is_safe_apart_from_its_known_faults(backend: Backend) -> None:
    result = check_store(backend.url, backend.credentials, "--json")
    report = json.loads(result.stdout)
    assert (result.returncode, report["product"], report["usable"]) == (ExitStatus.DONE, "SeaweedFS", True), (
        result.stdout
    )
    others = {feature: outcome for feature, outcome in report["features"].items() if outcome != "safe"}
    assert others == {"suspended versioning": "limited", "Object Lock": "limited"}
    assert list_temporary_buckets(backend) == report["buckets_left"] == []


class CarelessStore(ObjectStore):
    """Behaves like a store that ignores conditions and tags."""

    async def read(
        self, method: str, name: str, query: str = "", headers: Mapping[str, str] | None = None, body: Any = b""
    ) -> Any:
        """Send a request without those headers."""
        kept = {header: value for header, value in (headers or {}).items() if not header.endswith(("match", "tagging"))}
        return await super().read(method, name, query, kept, body)


def test_a_store_that_ignores_conditions_is_not_usable(backend: Backend) -> None:
    report = asyncio.run(
        run_checks(CarelessStore(backend.url, load_request_signer(backend.credentials, "us-east-1"), HostClock()))
    )
    unsafe = {check.behaviour: check.detail for check in report.checks if check.outcome is CheckOutcome.UNSAFE}
    assert not report.usable
    assert unsafe["PutObject honours If-Match and If-None-Match"] == "if-none-match was ignored"
    assert unsafe["only one of concurrent conditional writes succeeds"].startswith("8 concurrent writes")
    assert len(unsafe) == 8, unsafe
    assert list_temporary_buckets(backend) == []


class RestrictedStore(ObjectStore):
    """Behaves like a store whose access key may not set legal holds."""

    async def read(
        self, method: str, name: str, query: str = "", headers: Mapping[str, str] | None = None, body: Any = b""
    ) -> Any:
        """Deny those requests."""
        if query.startswith("legal-hold"):
            raise StoreError(403, b"<Error><Code>AccessDenied</Code></Error>")
        return await super().read(method, name, query, headers, body)


def test_a_denied_request_leaves_a_feature_unchecked(backend: Backend) -> None:
    store = RestrictedStore(backend.url, load_request_signer(backend.credentials, "us-east-1"), HostClock())
    report = asyncio.run(run_checks(store))
    assert (report.usable, report.features["Object Lock"]) == (True, CheckOutcome.UNCHECKED)
    assert choose_exit_status(report) == ExitStatus.WAITING
    assert "denied or throttled: Object Lock." in "\n".join(_format_report(report))
    assert list_temporary_buckets(backend) == []


def test_errors_say_why_nothing_was_checked(storage: Service, backend: Backend, tmp_path: Path) -> None:
    wrong = tmp_path / "credentials"
    wrong.write_text("nobody\nwrong\n")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        cases = (
            (f"http://127.0.0.1:{closed.getsockname()[1]}", wrong, ExitStatus.UNREACHABLE, "does not answer"),
            (backend.url, wrong, ExitStatus.REFUSED, "403 InvalidAccessKeyId"),
            (
                backend.url,
                storage.data / OBJECT_STORE_READER_CREDENTIALS_FILE,
                ExitStatus.REFUSED,
                "cannot create the bucket",
            ),
            ("store", wrong, ExitStatus.USAGE, "not the URL of an object store"),
        )
        for url, credentials, status, problem in cases:
            result = check_store(url, credentials)
            assert (result.returncode, problem in result.stderr) == (status, True), result.stderr
