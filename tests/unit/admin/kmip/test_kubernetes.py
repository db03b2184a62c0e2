"""``keystead kmip add-to-kubernetes`` gives an installation what ``keystead init --kmip`` would have given it."""

import json
import stat
from base64 import b64decode
from pathlib import Path
from subprocess import CompletedProcess

import pytest
from msgspec.structs import replace

from keystead.admin.common.kubernetes import build_objects
from keystead.admin.domain.changes import build_change_to_add_operator
from keystead.cli.app import run_cli
from keystead.host.config import pods
from keystead.host.service_names import locate_key_of_other_host
from keystead.host.terminal import ExitStatus
from keystead.primitives.certificates import read_subject_names
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.server_certificates import create_server_certificate
from tests.twice import run_twice
from tests.unit.example_pods import INSTALLATION, POD_SERVICES, SETTINGS

WITH_KMIP = replace(SETTINGS, has_database_credentials=True, most_keys=500, request_quotas=("KmipChanges=7",))
WITHOUT_KMIP = replace(WITH_KMIP, kmip=None)
CONFIGURATION = "keystead-configuration"
OUTPUT = Path("kmip-objects")


@pytest.fixture(autouse=True)
def _work_in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def create_installation(settings, services=POD_SERVICES):
    """Write the file ``objects`` as kubectl would, and return all objects of the installation by name."""
    incoming = Path("incoming")
    for service in ("domain", *services):
        link_key = incoming / locate_key_of_other_host(pods.format_host_name(service))
        for path in (incoming / service / "pgpass", link_key):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text("*:*:*:*:secret")
    objects = {item["metadata"]["name"]: item for item in build_objects(incoming, settings, INSTALLATION, {})["items"]}
    items = [objects[CONFIGURATION], objects["keystead-cryptography"]]
    for item in items:
        item["metadata"]["namespace"] = "kms"
    Path("objects").write_text(json.dumps({"kind": "List", "items": items}))
    return objects


def add_service(*options):
    return run_cli(["kmip", "add-to-kubernetes", "objects", "--output", str(OUTPUT), *options])


def read_added_objects():
    return {item["metadata"]["name"]: item for item in json.loads((OUTPUT / "keystead.json").read_text())["items"]}


@pytest.mark.parametrize("services", [POD_SERVICES, {*POD_SERVICES} - {"authentication-1"}])
def test_the_configuration_equals_that_of_a_new_installation(services):
    expected = create_installation(WITH_KMIP, services)[CONFIGURATION]
    create_installation(WITHOUT_KMIP, services)
    assert add_service() == ExitStatus.DONE
    assert read_added_objects()[CONFIGURATION] == expected


def test_the_secrets_have_the_keys_that_the_printed_commands_approve(capsys):
    create_installation(WITHOUT_KMIP)
    assert add_service("--kmip-tls-name", "kmip.example") == ExitStatus.DONE
    commands = capsys.readouterr().out
    objects = read_added_objects()
    assert list(objects) == ["keystead-kmip", "keystead-kmip-link", "keystead-kmip-tls", CONFIGURATION]
    for operator, secret in (("kmip", "keystead-kmip"), ("keystead-kmip", "keystead-kmip-link")):
        assert f'add-operator {operator} "$(cat {OUTPUT}/{operator}.pub)"' in commands
        change = build_change_to_add_operator(operator, (OUTPUT / f"{operator}.pub").read_text().strip(), [])
        key = OperatorKey.load(b64decode(objects[secret]["data"]["operator_key"]))
        assert change.operator.public_key == key.public_key
    assert b64decode(objects["keystead-kmip"]["data"]["pgpass"]) == b"*:*:*:*:secret"
    names = read_subject_names(b64decode(objects["keystead-kmip-tls"]["data"]["tls.crt"]))
    assert list(names) == ["kmip.example", "keystead-kmip.kms.svc", "keystead-kmip"]
    assert stat.S_IMODE((OUTPUT / "keystead.json").stat().st_mode) == 0o600


def test_the_objects_are_written_once(capsys):
    def run(*words):
        capsys.readouterr()
        return CompletedProcess(words, run_cli(list(words)), *capsys.readouterr())

    create_installation(WITHOUT_KMIP)
    run_twice(run, "kmip add-to-kubernetes", "objects", "--output", OUTPUT)


def test_existing_keys_and_certificates_are_never_replaced(capsys):
    create_installation(WITH_KMIP)
    assert add_service() == ExitStatus.DONE
    assert "already has" in capsys.readouterr().err
    assert not OUTPUT.exists()
    create_installation(WITHOUT_KMIP)
    assert add_service() == ExitStatus.DONE
    written = {path: path.read_bytes() for path in OUTPUT.iterdir()}
    (OUTPUT / "kmip.pub").unlink()
    assert add_service("--kmip-tls-name", "other.example") == ExitStatus.REFUSED
    assert add_service() == ExitStatus.DONE
    assert {path: path.read_bytes() for path in OUTPUT.iterdir()} == written
    (OUTPUT / "keystead.json").unlink()
    assert add_service() == ExitStatus.REFUSED
    assert not (OUTPUT / "keystead.json").exists()


@pytest.mark.parametrize("content", ["", "kind: List", "{}", '{"items": []}', '{"items": [{"kind": "Pod"}]}'])
def test_other_input_is_refused_with_the_right_command(content, capsys):
    Path("objects").write_text(content)
    assert add_service() != ExitStatus.DONE
    assert "kubectl get configmap/" in capsys.readouterr().err
    assert not OUTPUT.exists()


def test_a_pod_creates_no_rsa_certificate_that_it_would_lose(monkeypatch, capsys):
    tls = Path("tls").absolute()
    monkeypatch.setattr(pods, "TLS_DIRECTORY", str(tls))
    configuration = create_installation(WITH_KMIP)[CONFIGURATION]["data"]["kmip.toml"]
    for directory in ("tls", "run", "state/kmip"):
        Path(directory).mkdir(parents=True)
    (tls / "tls.crt").write_bytes(create_server_certificate(["keystead-kmip"], 0)[0])
    Path("run/kmip.toml").write_text(
        configuration.replace("/etc/keystead-tls", str(tls)).replace("/var/lib/keystead", "state")
    )
    assert run_cli(["kmip", "add-rsa-certificate", "--data", "."]) == ExitStatus.REFUSED
    assert "would lose" in capsys.readouterr().err
