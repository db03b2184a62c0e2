"""The programs that find keys with GetResources of the Resource Groups Tagging API."""

import json
import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.acceptance.clients.programs import PROGRAMS
from tests.acceptance.service import REPOSITORY, Service, running_keystead
from tests.acceptance.service_processes import find_free_port

pytestmark = pytest.mark.slow
CUSTODIAN = REPOSITORY / ".venv-custodian" / "bin" / "custodian"
CUSTODIAN_FILTERS = {
    "untagged": {"tag:owner": "absent"},
    "unrotated": {"type": "key-rotation-status", "key": "KeyRotationEnabled", "value": False},
}
SDK_PROGRAMS = {
    "Go": ("go", "-C", PROGRAMS / "go_tagging", "run", "."),
    "Java": ("mvn", "-q", "-B", "-f", PROGRAMS / "java_tagging", "compile", "exec:java"),
}
SPIRE_MODULE = PROGRAMS / "go_spire"
SPIRE_CONFIGURATION = """
server {{
  bind_address = "127.0.0.1"
  bind_port = {port}
  socket_path = "{directory}/api.sock"
  data_dir = "{directory}"
  trust_domain = "example.org"
  log_level = "DEBUG"
}}
plugins {{
  DataStore "sql" {{
    plugin_data {{
      database_type = "sqlite3"
      connection_string = "{directory}/spire.sqlite"
    }}
  }}
  KeyManager "aws_kms" {{
    plugin_data {{
      region = "{region}"
      key_identifier_value = "east"
      enable_tag_based_key_discovery = true
    }}
  }}
}}
"""


def build_environment(service: Service, home: Path) -> dict[str, str]:
    """Return the variables of ``keystead env``. A request for any other AWS service is refused by Keystead too."""
    elsewhere = {"AWS_ENDPOINT_URL": f"{service.endpoint}/elsewhere", "AWS_EC2_METADATA_DISABLED": "true"}
    return {"PATH": os.environ["PATH"], "HOME": str(home), **elsewhere, **service.environment}


def test_cloud_custodian_finds_an_untagged_and_an_unrotated_key(tmp_path):
    policies = [
        {"name": name, "resource": "aws.kms-key", "filters": [rule]} for name, rule in CUSTODIAN_FILTERS.items()
    ]
    (tmp_path / "policies.json").write_text(json.dumps({"policies": policies}))
    with running_keystead(tmp_path / "data") as service:
        kms, owned = service.create_client(), [{"TagKey": "owner", "TagValue": "ada"}]
        keys = {
            name: kms.create_key(Tags=tags)["KeyMetadata"]["Arn"]
            for name, tags in (("untagged", []), ("unrotated", owned), ("compliant", owned))
        }
        for name in ("untagged", "compliant"):
            kms.enable_key_rotation(KeyId=keys[name])
        command = [CUSTODIAN, "run", "--output-dir", "found", "--cache-period", "0", "policies.json"]
        environment = build_environment(service, tmp_path)
        ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    for name in CUSTODIAN_FILTERS:
        found = json.loads((tmp_path / "found" / name / "resources.json").read_text())
        assert [key["Arn"] for key in found] == [keys[name]]


@pytest.mark.soak
@pytest.mark.timeout(1_200)
@pytest.mark.parametrize("sdk", SDK_PROGRAMS)
def test_an_sdk_that_sends_cbor_finds_keys_and_shows_a_refusal(sdk, tmp_path):
    with running_keystead(tmp_path / "data") as service:
        kms = service.create_client()
        *red, _ = [
            kms.create_key(Tags=[{"TagKey": "team", "TagValue": team}])["KeyMetadata"]["Arn"]
            for team in ("red", "red", "blue")
        ]
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        environment = build_environment(service, tmp_path) | inherited  # with the home of the build caches
        ended = subprocess.run(SDK_PROGRAMS[sdk], env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert re.findall(r"key: (\S+) red application/cbor", ended.stdout) == sorted(red), ended.stdout
    assert re.search("refused: .*between 1 and 100", ended.stdout), ended.stdout


@pytest.fixture
def spire_server():
    """Build SPIRE's server, which takes about ten minutes unless Go has it in its cache, and return its path."""
    environment = os.environ | {"CGO_ENABLED": "1", "CC": "gcc"}  # its SQLite is in C
    command = ("go", "-C", SPIRE_MODULE, "tool", "-n", "spire-server")
    built = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert built.returncode == 0, built.stderr
    return built.stdout.strip()


@contextmanager
def running_spire(program, service, directory):
    """Run the server, and yield a function that runs one of its commands."""
    region = service.environment["AWS_REGION"]
    configuration = directory / "server.conf"
    configuration.write_text(SPIRE_CONFIGURATION.format(port=find_free_port(), directory=directory, region=region))
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    environment = build_environment(service, directory)

    def run_command(*arguments):
        return subprocess.check_output([program, *arguments, "-socketPath", directory / "api.sock"], text=True)

    with subprocess.Popen([program, "run", "-config", configuration], env=environment, **output) as server:
        try:
            lines = []
            while not (lines and "Starting Server APIs" in lines[-1] and "api.sock" in lines[-1]):
                lines.append(server.stdout.readline())
                assert lines[-1], "".join(lines)
            yield run_command
        finally:
            server.terminate()
            server.communicate()


@pytest.mark.soak
@pytest.mark.timeout(2_400)
def test_spire_finds_its_keys_by_tag_after_a_restart(spire_server, tmp_path, tmp_path_factory):
    directory = tmp_path_factory.mktemp("spire")  # short enough for a socket
    with running_keystead(tmp_path / "data") as service:
        kms = service.create_client()
        with running_spire(spire_server, service, directory) as spire:
            bundle = spire("bundle", "show")
        keys = kms.list_keys()["Keys"]
        aliases = kms.list_aliases()["Aliases"]
        assert len(aliases) == len(keys) > 0
        for alias in aliases:  # SPIRE would otherwise find the keys by these
            kms.delete_alias(AliasName=alias["AliasName"])

        with running_spire(spire_server, service, directory) as spire:
            assert spire("bundle", "show") == bundle
            assert "BEGIN CERTIFICATE" in spire("x509", "mint", "-spiffeID", "spiffe://example.org/job")
        assert kms.list_keys()["Keys"] == keys
