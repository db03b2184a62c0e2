"""``keystead --namespace``: operators work from their own computer."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest

from keystead.backup.state import copy_mark
from keystead.host.terminal import ExitStatus
from tests.acceptance import namespace_tour
from tests.acceptance.domain_operator import remove_delay_before_retirement
from tests.acceptance.namespace import Namespace, link
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate
from tests.forking.programs import get_keystead_command

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("namespace")]


@contextmanager
def running_namespace(directory: Path, modules: int = 2) -> Iterator[Namespace]:
    certificate, key = create_localhost_certificate(directory)
    options = ("--tls-cert", str(certificate), "--tls-key", str(key))
    with running_keystead(directory / "data", *options) as service:
        namespace = Namespace(directory / "kms", service.data, get_keystead_command())
        for number in range(1, modules + 1):
            namespace.add_pod(f"keystead-module-{number}", "module", f"module-{number}")
        replicas = {"keystead-module": modules, "keystead-authentication": 1}
        workloads = [{"metadata": {"name": name}, "spec": {"replicas": count}} for name, count in replicas.items()]
        namespace.put("statefulsets,deployments", "--output", {"items": workloads})
        namespace.add_pod("keystead-coordinator-0", "coordinator", "coordinator")
        namespace.add_pod("keystead-authentication-0", "authentication", "authentication")
        port = urlsplit(service.endpoint).port
        settings = namespace.add_pod("keystead-front", "cryptography", "cryptography") / "etc/keystead"
        settings.mkdir(parents=True)
        text = re.sub(r"(?m)^port = .*", "", (service.data / "run/cryptography.toml").read_text())
        (settings / "cryptography.toml").write_text(f"port = {port}\n{text}")
        for name in ("keystead", "keystead-kmip"):
            namespace.put("service", name, {"spec": {"ports": [{"port": port}]}})
            namespace.put_secret(f"{name}-tls", {"tls.crt": certificate.read_bytes()})
        with pytest.MonkeyPatch.context() as environment:
            environment.setenv("AWS_CA_BUNDLE", str(certificate))
            assert run_keystead_command("key", "create", "payroll", "--data", str(service.data)).returncode == 0
        yield namespace


@pytest.fixture(scope="module")
def namespace(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Namespace]:
    with running_namespace(tmp_path_factory.mktemp("ns")) as running:
        yield running


@pytest.mark.timeout(900)
def test_every_command_works(tmp_path: Path) -> None:
    with running_keystead(tmp_path / "data") as service:
        add = ("module", "add", "--data", str(service.data))
        run_keystead_command(*add)
        fingerprint = re.findall(r"SHA256:[\w+/]+", (service.data / "logs/module-3.log").read_text())[0]
        key = shutil.copy(service.data / "operator/operator_key", tmp_path)
        run_keystead_command(*add, "--sign-with", key, "--fingerprint", fingerprint).check_returncode()
    remove_delay_before_retirement(tmp_path / "data")
    with running_namespace(tmp_path, modules=3) as namespace:
        run = partial(namespace.run_in_shell, cwd=tmp_path)
        setup = "keystead backup setup --data data --to target --recovery-key recovery.key"
        for line in (*namespace_tour.PREPARATION, "mkdir target", setup):
            run(line).check_returncode()
        for pod in namespace.pods.values():
            del pod["status"]["containerStatuses"][1]  # "keystead up" takes the backups
        link(namespace.directory / "keystead-coordinator-0/run/keystead/data", namespace.data)
        namespace.put("persistentvolumeclaim", "state-keystead-module-1", {})
        shredded = run(f'unset AWS_CA_BUNDLE; eval "$(keystead env --data data)" && {namespace_tour.SHRED}')
        assert shredded.returncode == 0, shredded.stderr
        namespace_tour.run_steps(namespace_tour.STEPS, run, shredded.stdout.split()[0].rpartition("/")[2])


def test_the_drill_of_a_jobs_file_is_recorded_in_the_cluster(tmp_path: Path) -> None:
    with running_namespace(tmp_path) as namespace:
        for pod in namespace.pods.values():
            del pod["status"]["containerStatuses"][1]  # without a bucket, there are no backup containers
        for line in (
            "keystead backup keygen --recovery-key recovery.key --output keys",
            "mkdir files && keystead backup --data data --to files --encrypt-with keys",
            "keystead --namespace kms backup drill --from files/*.age --recovery-key recovery.key",
            "keystead --namespace kms backup drill --interval-days 90 --json",
        ):
            result = namespace.run_in_shell(line, cwd=tmp_path)
            assert result.returncode == 0, result.stderr
        assert json.loads(result.stdout)["secrets"][0]["tried"]


def test_no_audit_command_succeeds_without_the_records_of_a_pod(namespace: Namespace, tmp_path: Path) -> None:
    with patch.dict(namespace.pods):
        del namespace.pods["keystead-module-2"]
        result = namespace.run("audit", "verify", cwd=tmp_path)
    assert result.returncode == ExitStatus.UNREACHABLE
    assert "keystead-module-1: " in result.stdout
    assert "the volumes of module-2 cannot be read" in result.stderr


def test_names_and_the_newest_records_are_found_with_an_archive(namespace: Namespace, tmp_path: Path) -> None:
    result = namespace.run("audit", "show", "--key", "payroll", "--archive", tmp_path, cwd=tmp_path)
    assert "CreateKey" in result.stdout, result.stderr


def test_a_break_is_acknowledged_on_the_volume_of_its_pod(namespace: Namespace, tmp_path: Path) -> None:
    assert namespace.run("principal", "put", "user/audited", cwd=tmp_path).returncode == 0
    for file in namespace.data.glob("authentication/*/1.log"):
        file.unlink()
    broken = namespace.run("audit", "verify", cwd=tmp_path)
    assert "truncated: the identity store refers to" in broken.stderr
    assert namespace.run_in_shell(broken.stderr.partition("then run ")[2], tmp_path).returncode == 0
    assert namespace.run("audit", "verify", cwd=tmp_path).returncode == 0


def test_no_recovery_member_is_renewed_in_a_restored_namespace(namespace: Namespace, tmp_path: Path) -> None:
    (tmp_path / "passphrase").write_text("six words that dice have chosen")
    offer = ("recovery", "offer", "medium", "--passphrase-file", "passphrase")
    copy_mark.mark_as_restored(namespace.data)
    refused = namespace.run(*offer, cwd=tmp_path)
    assert "this data was restored" in refused.stderr
    advised = refused.stderr.partition("run: ")[2].strip()
    assert advised == "keystead --namespace kms take-over"
    assert namespace.run_in_shell(f"{advised} --yes", tmp_path).returncode == ExitStatus.DONE
    assert "this data was restored" not in namespace.run(*offer, cwd=tmp_path).stderr


def test_status_covers_all_pods(namespace: Namespace, tmp_path: Path) -> None:
    result = namespace.run("status", "--check", "--json", cwd=tmp_path, pending=["keystead-module-1"])
    assert result.returncode == ExitStatus.FAILED, result.stderr
    report = json.loads(result.stdout)
    assert (report["healthy"], report["keys"], len(report["modules"])) == (True, 1, 2)
    assert report["failed_checks"][:2] == [
        "keystead-module-1 is not ready; next: kubectl --namespace kms describe pod keystead-module-1",
        "the kmip service has no pod; next: kubectl --namespace kms describe deployments",
    ]
    assert report["failed_checks"][-1].startswith("there is no backup")


def test_status_asks_to_delete_the_first_files_once_all_pods_are_ready(namespace: Namespace, tmp_path: Path) -> None:
    delete = "kubectl --namespace kms delete secret"
    assert delete not in namespace.run("status", cwd=tmp_path).stdout
    namespace.put("secrets", "--selector", {})
    assert delete not in namespace.run("status", cwd=tmp_path, pending=["keystead-module-1"]).stdout
    for never_created in (["keystead-module-1", "keystead-module-2"], ["keystead-authentication-0"]):
        with patch.dict(namespace.pods):
            for pod in never_created:
                del namespace.pods[pod]
            assert delete not in namespace.run("status", cwd=tmp_path).stdout
    assert delete in namespace.run("status", cwd=tmp_path).stdout
    (namespace.directory / "secrets.--selector").unlink()


def test_status_needs_no_coordinator(namespace: Namespace, tmp_path: Path) -> None:
    result = namespace.run("status", cwd=tmp_path, pending=["keystead-coordinator-0"])
    assert result.returncode == ExitStatus.DONE, result.stderr
    assert "the coordinator does not answer" in result.stdout
    assert "journalctl" not in result.stdout


def test_status_fails_without_a_front_end(namespace: Namespace, tmp_path: Path) -> None:
    assert namespace.run("status", cwd=tmp_path, pending=["keystead-front"]).returncode == ExitStatus.UNREACHABLE


def test_a_granted_profile_arrives_and_works(
    namespace: Namespace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    result = namespace.run("access", "grant", "app", "--key", "payroll", cwd=tmp_path)
    assert f"AWS_CONFIG_FILE={tmp_path}/app.profile" in result.stderr
    assert (tmp_path / "app.profile").stat().st_mode & 0o777 == 0o600
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "app.profile"))
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    (tmp_path / "plain").write_text("salaries")
    files = (str(tmp_path / "plain"), "--output", str(tmp_path / "sealed"))
    result = run_keystead_command("encrypt", *files, "--key", "payroll", "--profile", "app")
    assert result.returncode == 0, result.stderr
    again = namespace.run("access", "grant", "app", "--job", "view", "--output", "moved", cwd=tmp_path)
    assert not (tmp_path / "moved").exists()
    assert "run: keystead --namespace kms access issue app" in again.stderr


def test_a_grant_whose_profile_was_lost_is_finished_by_repeating_it(namespace: Namespace, tmp_path: Path) -> None:
    grant = ("access", "grant", "lost", "--job", "view", "--output", "lost.profile")
    (tmp_path / "lost.profile.ca.pem").mkdir()  # so that saving fails after the pod has created the access key
    assert namespace.run(*grant, cwd=tmp_path).returncode != 0
    (tmp_path / "lost.profile.ca.pem").rmdir()
    assert namespace.run(*grant, cwd=tmp_path).returncode == 0
    (saved,) = json.loads(namespace.run("principal", "show", "lost", "--json", cwd=tmp_path).stdout)["access_keys"]
    assert saved in (tmp_path / "lost.profile").read_text()
    assert (tmp_path / "lost.profile.ca.pem").is_file()


def test_a_taken_file_name_creates_no_user(namespace: Namespace, tmp_path: Path) -> None:
    (tmp_path / "other.profile").write_text("mine")
    assert namespace.run("access", "grant", "other", "--job", "view", cwd=tmp_path).returncode == ExitStatus.REFUSED
    assert (tmp_path / "other.profile").read_text() == "mine"
    assert namespace.run("principal", "show", "user/other", cwd=tmp_path).returncode == ExitStatus.NOT_FOUND


def test_a_kmip_client_gets_all_of_its_files(namespace: Namespace, tmp_path: Path) -> None:
    second, key = create_localhost_certificate(tmp_path)
    namespace.put_secret("keystead-kmip", {"rsa.pem": second.read_bytes() + key.read_bytes()})
    result = namespace.run("kmip", "add-client", "nas", f"--output={tmp_path}/nas", cwd=tmp_path)
    assert result.returncode == 0, result.stderr
    assert {"ca.pem", "client.key", "client.pem"} <= {path.name for path in (tmp_path / "nas").iterdir()}
    trusted = (tmp_path / "nas/ca.pem").read_text()
    assert trusted.count("BEGIN") == 2
    assert second.read_text() in trusted


def test_a_change_is_signed_here_and_installed_there(namespace: Namespace, tmp_path: Path) -> None:
    key = namespace.data / "operator/operator_key"
    result = namespace.run("domain", "request", "--sign-with", key, "add-domain-key", cwd=tmp_path)
    assert "is installed at every member" in result.stdout, result.stderr


def test_a_request_file_is_installed_with_its_signatures(namespace: Namespace, tmp_path: Path) -> None:
    key = namespace.data / "operator/operator_key"
    namespace.run("domain", "request", "--output", "new.request", "add-domain-key", cwd=tmp_path)
    run_keystead_command("operator", "sign", "--yes", str(tmp_path / "new.request"), "--key", str(key))
    result = namespace.run("domain", "install", "new.request", "new.request.sig", cwd=tmp_path)
    assert "is installed at every member" in result.stdout, result.stderr


def test_no_private_key_is_sent_to_a_pod(namespace: Namespace, tmp_path: Path) -> None:
    result = namespace.run("domain", "install", namespace.data / "operator/operator_key", cwd=tmp_path)
    assert "must not enter the cluster" in result.stderr


@pytest.mark.parametrize(
    "words",
    ["up", "key who payroll", "status --data elsewhere", "--context", "rotation", "repository recover --save-in x", ""],
)
def test_no_command_falls_back_to_this_computer(namespace: Namespace, tmp_path: Path, words: str) -> None:
    assert namespace.run(*words.split(), cwd=tmp_path).returncode == ExitStatus.USAGE
    assert not list(tmp_path.iterdir())


def test_an_error_of_kubectl_is_shown(namespace: Namespace, tmp_path: Path) -> None:
    result = namespace.run("--context", "other", "status", cwd=tmp_path)
    assert result.returncode == ExitStatus.UNREACHABLE
    assert "Forbidden" in result.stderr
