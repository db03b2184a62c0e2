"""Root certificates for attestation documents."""

import signal
from pathlib import Path

import pytest

from keystead.bootstrap import security_module
from keystead.bootstrap.security_module import load_attestation_verifier
from keystead.core.operations.recipients import RejectAllAttestationVerifier
from keystead.errors import OperatorError
from keystead.host.run_record import read_run_record
from keystead.primitives.randomness import SystemRandomness
from tests.simulators.attestation import Platform

NOW = 1_790_000_000_000


def test_no_attestation_is_trusted_without_a_root_certificate() -> None:
    """This is the default."""
    assert isinstance(load_attestation_verifier([], SystemRandomness()), RejectAllAttestationVerifier)


def test_root_certificates_from_several_files_are_trusted(tmp_path: Path) -> None:
    """The certificates of every configured file are loaded."""
    platforms, files = (Platform(), Platform()), []
    for number, platform in enumerate(platforms):
        file = tmp_path / f"{number}.pem"
        file.write_bytes(platform.root.pem)
        files.append(str(file))
    believed = load_attestation_verifier(files, SystemRandomness())
    for platform in platforms:
        assert believed.verify_document(platform.make_document(NOW), NOW).conditions


def test_configuration_errors_are_reported(tmp_path: Path) -> None:
    """Missing files and files without certificates are reported."""
    with pytest.raises(OperatorError, match="cannot read the root of trust nowhere"):
        load_attestation_verifier(["nowhere"], SystemRandomness())
    empty = tmp_path / "empty.pem"
    empty.write_text("nothing")
    with pytest.raises(OperatorError, match="the roots of trust cannot be used: expected one or more certificates"):
        load_attestation_verifier([str(empty)], SystemRandomness())


def test_a_module_that_stops_itself_after_failed_writes_has_crashed_once(tmp_path: Path, monkeypatch) -> None:
    signals = []
    monkeypatch.setattr(signal, "raise_signal", signals.append)
    for _ in range(2):
        security_module._halt(f"unix:{tmp_path}/monitoring")  # noqa: SLF001
    assert signals == [signal.SIGTERM]
    assert len(read_run_record(tmp_path / "monitoring.runs").crash_times_ms) == 1
