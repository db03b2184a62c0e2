"""Other ways to start the service: with make, without a terminal and with TLS."""

import os
import signal
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import boto3
import psutil
import pytest
from botocore.config import Config
from botocore.exceptions import SSLError

from keystead.host.endpoint import build_client_environment
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import (
    REPOSITORY,
    call_extension_operation,
    prepare_database_environment,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.certificates import create_localhost_certificate

pytestmark = [pytest.mark.slow]


def test_make_up_turns_on_events_roles_and_the_domain_view(tmp_path: Path) -> None:
    """``make up DATA= PORT=`` starts and serves without reinstalling, and ends at Ctrl-C."""
    data = tmp_path / "data"
    command = ["make", "-s", "-o", ".venv/.installed", "up", f"DATA={data}", "PORT=0"]
    with subprocess.Popen(
        command,
        cwd=REPOSITORY,
        env={**os.environ, **prepare_database_environment(data)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            assert process.stdout is not None
            assert any("keystead is ready" in line for line in process.stdout)
            named = build_client_environment(data)
            assert not named["AWS_ENDPOINT_URL_KMS"].endswith(":7600")
            assert named["AWS_ENDPOINT_URL_IAM"] != named["AWS_ENDPOINT_URL_KMS"]
            assert not named["AWS_ENDPOINT_URL_IAM"].endswith(":7690")
            for operation, member in (("DescribeDomain", "Members"), ("LookupEvents", "Events")):
                assert member in call_extension_operation(named["AWS_ENDPOINT_URL_KMS"], named, operation, {})
            status = run_keystead_command("status", "--data", str(data))
            assert status.returncode == 0
            assert "run with one user (development)" in status.stdout
            subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
            assert not subprocess.check_output(["git", "status", "--porcelain", "--", data], cwd=tmp_path)
        finally:
            os.killpg(process.pid, signal.SIGINT)
    assert run_keystead_command("status", "--data", str(data)).returncode == ExitStatus.UNREACHABLE


def test_the_service_works_without_its_terminal(tmp_path: Path) -> None:
    """It starts, restarts killed processes, and stops in order."""
    data = tmp_path / "data"
    reading, writing = os.pipe()
    os.close(reading)
    command = [sys.executable, "-m", "keystead", "up", "--data", str(data), "--port", "0"]
    environment = {**os.environ, **prepare_database_environment(data)}
    with subprocess.Popen(command, cwd=REPOSITORY, env=environment, stdout=writing, stderr=writing) as process:
        os.close(writing)
        try:
            wait_until_served(data)
            for name in ("cryptography.toml", " supervise "):
                family = psutil.Process(process.pid).children(recursive=True)
                (victim,) = [one for one in family if name in " ".join(one.cmdline())]
                victim.kill()
                psutil.wait_procs([victim])
                wait_until_served(data)
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0


@pytest.mark.real_processes
def test_a_start_names_the_modules_that_it_waits_for(tmp_path: Path) -> None:
    """Once they continue, the service starts."""
    held = {"KEYSTEAD_UNSAFE_FAILPOINTS": "1", "KEYSTEAD_FAILPOINT": "before-module-file:stop"}
    command = [sys.executable, "-m", "keystead", "up", "--data", str(tmp_path / "data"), "--port", "0"]
    with subprocess.Popen(
        command,
        cwd=REPOSITORY,
        env={**os.environ, **prepare_database_environment(tmp_path / "data"), **held},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            assert process.stdout is not None
            assert next(process.stdout) == "keystead: starting\n"
            assert next(process.stdout) == "keystead: waiting for module-1, module-2 to start\n"
            for one in psutil.Process(process.pid).children(recursive=True):
                if "module-" in " ".join(one.cmdline()):
                    while one.status() != psutil.STATUS_STOPPED:
                        time.sleep(0.02)  # it is still on its way to that place
                    one.resume()
            assert any("keystead is ready" in line for line in process.stdout)
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0


def wait_until_served(data: Path) -> None:
    """Return when ``keystead status`` says that keys can be used; the test's own time limit ends it otherwise."""
    while run_keystead_command("status", "--data", str(data)).returncode != ExitStatus.DONE:
        threading.Event().wait(0.5)  # each command takes processor time that the start needs


@pytest.mark.real_processes
def test_the_supervisor_keeps_retrying_after_an_error(tmp_path: Path) -> None:
    """It reports the error, and the service recovers once the cause is repaired."""
    with running_keystead(tmp_path / "data") as service:
        record = service.data / "installation.toml"
        record.rename(tmp_path / "mislaid")
        service.find_process("supervise").kill()
        service.wait_for_line("has no installation.toml")
        service.wait_for_line("is started again")
        (tmp_path / "mislaid").rename(record)
        service.wait_for_line("keystead is ready")
        assert service.create_client().list_keys()["Keys"] == []
        assert service.stop() == 0


@pytest.mark.real_processes("module-1", "module-2")
def test_the_status_reports_modules_that_do_not_respond(tmp_path: Path) -> None:
    """Although no process has ended."""
    with running_keystead(tmp_path / "data") as service:
        modules = [service.find_process(name) for name in ("module-1", "module-2")]
        for module in modules:
            module.suspend()
        wait_for_modules("unreachable", service.data)
        assert run_keystead_command("status", "--data", str(service.data)).returncode == ExitStatus.UNREACHABLE
        for module in modules:
            module.resume()
        wait_for_modules("live", service.data)
        wait_until_served(service.data)


def wait_for_modules(state: str, data: Path) -> None:
    """Return once ``keystead status`` reports this state for both; otherwise the test times out."""
    wait_until(lambda: [module["state"] for module in read_status_json(data)["modules"]] == [state, state])


def test_boto3_works_over_tls(tmp_path: Path) -> None:
    """Only clients that trust the certificate authority connect.

    A renewed certificate is served without a restart.
    """
    certificate, key = create_localhost_certificate(tmp_path)
    with running_keystead(tmp_path / "data", "--tls-cert", str(certificate), "--tls-key", str(key)) as service:
        environment = service.environment
        assert service.endpoint.startswith("https://")
        assert service.wait_for_line("endpoint").split()[-1] == service.endpoint

        def client(authority: Path | None) -> Any:
            return boto3.client(
                "kms",
                endpoint_url=service.endpoint,
                region_name=environment["AWS_DEFAULT_REGION"],
                aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
                aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
                verify=None if authority is None else str(authority),
                config=Config(retries={"total_max_attempts": 1}),
            )

        trusting = client(certificate)
        made = trusting.create_key()["KeyMetadata"]["KeyId"]
        sealed = trusting.encrypt(KeyId=made, Plaintext=b"over TLS")["CiphertextBlob"]
        assert trusting.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"over TLS"
        with pytest.raises(SSLError):
            client(None).list_keys()
        assert run_keystead_command("status", "--data", str(service.data)).returncode == 0

        create_localhost_certificate(tmp_path)  # renewed in place
        port = int(service.endpoint.rpartition(":")[2])
        while ssl.get_server_certificate(("127.0.0.1", port)) != certificate.read_text():
            time.sleep(0.05)
        assert client(certificate).decrypt(CiphertextBlob=sealed)["Plaintext"] == b"over TLS"


@pytest.mark.essential
@pytest.mark.real_processes
def test_modules_serve_whatever_settings_of_python_they_are_given(tmp_path: Path) -> None:
    """Their seccomp filter refuses the executable memory that the JIT and late imports need."""
    variables = {"PYTHON_JIT": "1", "PYTHON_LAZY_IMPORTS": "all"}
    with running_keystead(tmp_path / "data", environment=variables) as service:
        kms = service.create_client()
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        assert kms.decrypt(CiphertextBlob=kms.encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"])["Plaintext"] == b"a"
