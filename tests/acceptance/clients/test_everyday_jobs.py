"""Unmodified programs do their everyday jobs. Each job is a script in ``tests/clients/jobs`` that checks its result."""

import json
import os
import shutil
import subprocess
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

import boto3
import pytest
from cryptography import x509

from tests.acceptance.clients.programs import PROGRAMS
from tests.acceptance.service import REPOSITORY, Service, running_keystead
from tests.certificates import LOCALHOST, create_localhost_certificate
from tests.postgresql import running_server

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("storage"), pytest.mark.timeout(900)]
JOB_PROGRAMS = REPOSITORY / ".venv-jobs" / "bin"
LARGE_FILE_BYTES = 70_000_000
"""More than any of the programs sends in one part."""


@pytest.fixture
def directory(tmp_path: Path):
    """Return a job's working directory, whose ``input`` has files of several sizes and with awkward names."""
    (tmp_path / "input" / "folder").mkdir(parents=True)
    sizes = {"small": 100, "large": LARGE_FILE_BYTES, "empty": 0, "folder/a b+c=ü&%.txt": 1_000}
    for name, size in sizes.items():
        (tmp_path / "input" / name).write_bytes(os.urandom(size))
    yield tmp_path
    shutil.rmtree(tmp_path)


@pytest.fixture
def tls_storage(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch):
    """Return a service for the programs that insist on TLS."""
    folder = tmp_path_factory.mktemp("tls")
    certificate, key = create_localhost_certificate(folder, LOCALHOST, x509.IPAddress(ip_address("127.0.0.1")))
    monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
    options = ("--storage", "--storage-port", "0", "--tls-cert", str(certificate), "--tls-key", str(key))
    with running_keystead(folder / "data", *options) as service:
        service.environment = {**service.environment, "AWS_CA_BUNDLE": str(certificate)}
        yield service


def run_job(service: Service, program: str, directory: Path, **variables: str) -> None:
    environment = {
        **service.environment,
        "AWS_EC2_METADATA_DISABLED": "true",
        "HOME": str(directory),
        "LANG": "C.UTF-8",
        "PATH": f"{JOB_PROGRAMS}:{os.environ['PATH']}",
        "S3_ADDRESS": urlsplit(service.environment["AWS_ENDPOINT_URL_S3"]).netloc,
        **variables,
    }
    script = PROGRAMS / "jobs" / f"{program}.sh"
    subprocess.run(
        ["bash", "-euxo", "pipefail", script], cwd=directory, env=environment, stdin=subprocess.DEVNULL, check=True
    )


def run_storage_job(
    service: Service, program: str, directory: Path, *, needs_default_key: bool = False, **variables: str
) -> None:
    """Run a job in a new bucket, and check that a new key protects all that it has stored."""
    s3, bucket = service.create_s3_client(), f"job-{program}"
    key = service.create_client().create_key()["KeyMetadata"]["Arn"]
    s3.create_bucket(Bucket=bucket)
    if needs_default_key:
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}}
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})

    run_job(service, program, directory, BUCKET=bucket, KEY=key, **variables)

    names = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    assert {name: s3.head_object(Bucket=bucket, Key=name)["SSEKMSKeyId"] for name in names} == dict.fromkeys(names, key)
    for name in names:
        s3.delete_object(Bucket=bucket, Key=name)


@pytest.mark.parametrize("program", ["deltalake", "litestream", "mc", "ruby", "s5cmd", "tiledb"])
def test_a_program_that_names_its_key(storage: Service, program: str, directory: Path) -> None:
    run_storage_job(storage, program, directory)


@pytest.mark.parametrize("program", ["gdal", "restic", "sccache", "tensorstore"])
def test_a_program_that_relies_on_the_default_key(storage: Service, program: str, directory: Path) -> None:
    run_storage_job(storage, program, directory, needs_default_key=True)


def test_gdal_assumes_the_role_of_a_profile(tmp_path: Path) -> None:
    """GDAL sends AssumeRole as a signed GET. Only the role may read the object."""
    options = ("--storage", "--storage-port", "0", "--identity", "--identity-port", "0")
    with running_keystead(tmp_path / "data", *options) as service:
        variables = service.environment
        iam = boto3.client(
            "iam",
            endpoint_url=variables["AWS_ENDPOINT_URL_IAM"],
            region_name=variables["AWS_DEFAULT_REGION"],
            aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
        )
        user = iam.create_user(UserName="alice")["User"]["Arn"]
        trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": user}, "Action": "sts:AssumeRole"}}
        role = iam.create_role(RoleName="maps", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
        reading = {"Statement": {"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "*"}}
        iam.put_role_policy(RoleName="maps", PolicyName="read", PolicyDocument=json.dumps(reading))
        key = iam.create_access_key(UserName="alice")["AccessKey"]
        s3 = service.create_s3_client()
        s3.create_bucket(Bucket="maps")
        s3.put_object(Bucket="maps", Key="legend", Body=b"river")

        run_job(service, "gdal_role", tmp_path, ROLE=role, KEY_ID=key["AccessKeyId"], SECRET=key["SecretAccessKey"])


def test_hadoop(storage: Service, directory: Path) -> None:
    class_path = directory / "class-path"
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:build-classpath"
    subprocess.run(["mvn", "-q", "-B", "-f", PROGRAMS / "hadoop", goal, f"-Dmdep.outputFile={class_path}"], check=True)
    run_storage_job(storage, "hadoop", directory, CLASS_PATH_FILE=str(class_path))


def test_s3fs(tls_storage: Service, directory: Path) -> None:
    run_storage_job(tls_storage, "s3fs", directory)


def test_pgbackrest(tls_storage: Service, directory: Path) -> None:
    with running_server() as database:
        database.query("CREATE TABLE numbers AS SELECT generate_series(1, 100000)")
        database.stop("fast")
        run_storage_job(tls_storage, "pgbackrest", directory, CLUSTER=str(database.data))


def test_cosign(storage: Service, directory: Path) -> None:
    run_job(storage, "cosign", directory)
