"""Unmodified KMIP clients that are too large for ``make test-all``: Ceph, MongoDB, OpenBao, and OASIS's test cases."""

import json
import subprocess
import urllib.request
from contextlib import suppress

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from keystead.core.kmip.constants import ObjectType
from tests.acceptance import oasis_cases, radosgw
from tests.acceptance.clients.programs import BIN, PROGRAMS
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, run_keystead_command
from tests.acceptance.service_processes import find_free_port
from tests.cluster.control_plane import run_background_process

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("kmip"), pytest.mark.timeout(1_200)]

EXCLUDED_CASES = {
    "CS-BC-M-7": "Usage Limits",
    "CS-BC-M-GCM-3": "encryption in several parts",
    **dict.fromkeys(("SKFF-M-4", "SKFF-M-8", "SKFF-M-12"), "Triple DES"),
}
TEMPLATE_CASES = dict.fromkeys(("SASED-M-2", "SASED-M-3"), "templates")
EXCLUDED_BY_VERSION = {"1.0": TEMPLATE_CASES, "1.3": TEMPLATE_CASES | {"CS-BC-M-6": "expects a wrong ciphertext"}}
CASE_COUNTS = {"1.0": 19, "1.1": 15, "1.2": 13, "1.3": 31, "1.4": 36}


def list_expected_differences(version):
    """Return the differences that the reference page lists."""
    absent = {"no Lease Time"} | ({"no Fresh"} if version > "1.0" else set())
    return {
        **dict.fromkeys(("SKFF-M-9", "SKFF-M-10", "SKFF-M-11"), absent),
        "TL-M-3": absent | ({"no Random Number Generator"} if version == "1.4" else set()),
        "SASED-M-1": {"no Template"},
        "TL-M-1": {"no Template", "no Check"},
        "CS-BC-M-GCM-1": {"ResultReason is InvalidField, not GeneralFailure"},
    }


def create_named_key(service, client, name):
    ended = run_keystead_command("kmip", "create-key", client, name, "--data", str(service.data), "--json")
    assert ended.returncode == 0, ended.stderr
    return json.loads(ended.stdout)["key_id"]


@pytest.mark.parametrize("version", CASE_COUNTS)
def test_the_mandatory_cases_of_oasis(kmip_service, tmp_path, version):
    files = add_client(kmip_service, f"oasis-{version}", tmp_path / "client")
    excluded = EXCLUDED_CASES | EXCLUDED_BY_VERSION.get(version, {})
    cases = {name: path for name, path in oasis_cases.find_mandatory_cases(version).items() if name not in excluded}
    with oasis_cases.running_go_client(files) as client:
        differences = {name: oasis_cases.CaseRun(client, path).differences for name, path in cases.items()}
    assert len(cases) == CASE_COUNTS[version]
    assert differences == {name: list_expected_differences(version).get(name, set()) for name in cases}


def test_ceph_reads_an_object_only_while_its_key_is_enabled(kmip_service, tmp_path):
    files, kms = add_client(kmip_service, "rgw", tmp_path / "client"), kmip_service.create_client()
    key = create_named_key(kmip_service, "rgw", "photos")
    settings = {
        "rgw_crypt_require_ssl": "false",
        "rgw_crypt_s3_kms_backend": "kmip",
        "rgw_crypt_kmip_addr": f"{files.host}:{files.port}",
        "rgw_crypt_kmip_ca_path": files.authority,
        "rgw_crypt_kmip_client_cert": files.certificate,
        "rgw_crypt_kmip_client_key": files.key,
    }
    with radosgw.running_radosgw(tmp_path / "ceph", settings) as gateway:
        s3 = boto3.client(
            "s3",
            "us-east-1",
            endpoint_url=gateway.url,
            aws_access_key_id=radosgw.ACCESS_KEY,
            aws_secret_access_key=radosgw.SECRET,
            config=Config(retries={"total_max_attempts": 1}, request_checksum_calculation="when_required"),
        )

        def read():
            with suppress(ClientError):
                return s3.get_object(Bucket="bucket", Key="a")["Body"].read()

        s3.create_bucket(Bucket="bucket")
        s3.put_object(Bucket="bucket", Key="a", Body=b"content", ServerSideEncryption="aws:kms", SSEKMSKeyId="photos")
        assert read() == b"content"
        kms.disable_key(KeyId=key)
        wait_until(lambda: read() is None)
        kms.enable_key(KeyId=key)
        wait_until(lambda: read() == b"content")


def test_mongodb_protects_data_keys_with_a_secret_and_by_delegation(kmip_service, tmp_path):
    files, port, combined = add_client(kmip_service, "mongodb", tmp_path / "client"), find_free_port(), tmp_path / "pem"
    combined.write_bytes(files.certificate.read_bytes() + files.key.read_bytes())
    (tmp_path / "data").mkdir()
    server = (REPOSITORY / ".venv-soak/bin/mongod", "--dbpath=data", "--bind_ip=127.0.0.1", "--nounixsocket")
    arguments = (f"127.0.0.1:{port}", f"{files.host}:{files.port}", combined, files.authority)
    with run_background_process(tmp_path / "mongod.log", *server, f"--port={port}"):
        command = [BIN / "python", PROGRAMS / "mongodb_client.py", *arguments]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    with KmipClient(files) as client:
        types = [client.get_attributes(key, "Object Type")["Object Type"] for key in ended.stdout.split()]
    assert types == [ObjectType.SECRET_DATA, ObjectType.SYMMETRIC_KEY]


def test_openbao_unseals_itself_after_a_restart(kmip_service, tmp_path):
    files, port = add_client(kmip_service, "openbao", tmp_path / "client"), find_free_port()
    seal = {
        "kms_key_id": create_named_key(kmip_service, "openbao", "seal"),
        "endpoint": f"{files.host}:{files.port}",
        "client_cert": str(files.certificate),
        "client_key": str(files.key),
        "ca_cert": str(files.authority),
    }
    cluster = f"127.0.0.1:{find_free_port()}"
    configuration = {
        "seal": {"kmip": seal},
        "storage": {"raft": {"path": str(tmp_path)}},
        "listener": {"tcp": {"address": f"127.0.0.1:{port}", "cluster_address": cluster, "tls_disable": True}},
        "api_addr": f"http://127.0.0.1:{port}",
        "cluster_addr": f"https://{cluster}",
    }
    (tmp_path / "bao.json").write_text(json.dumps(configuration))
    server = (tmp_path / "bao.log", REPOSITORY / ".venv/bin/bao", "server", "-config=bao.json")

    def call(path, body=None):
        with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/v1/sys/{path}", body, 120) as response:
            return json.load(response)
        return {}

    with run_background_process(*server):
        wait_until(lambda: call("seal-status").get("initialized") is False)
        assert call("init", b'{"recovery_shares": 1, "recovery_threshold": 1}')["root_token"]
    with run_background_process(*server):
        wait_until(lambda: call("seal-status").get("sealed") is False)
        assert call("seal-status")["type"] == "kmip"
