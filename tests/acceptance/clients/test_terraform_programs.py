"""Terraform and OpenTofu accept new keys by ID and ARN, and older keys by the alias that Keystead advises."""

import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from uuid import uuid4

import pytest

from tests.acceptance.released import ReleasedInstallation, run_successfully
from tests.acceptance.service import (
    REPOSITORY,
    Service,
    only_sqlite,
    run_aws_command,
    run_keystead_command,
    running_keystead,
    send_raw_request,
)
from tests.hosts.pages import read_blocks

pytestmark = [
    pytest.mark.soak,
    pytest.mark.slow,
    pytest.mark.xdist_group("terraform"),
    pytest.mark.timeout(600),
    only_sqlite("the installation is moved there, and its objects are not"),
]
PROVIDER = "registry.terraform.io/hashicorp/aws"
BACKEND = """
terraform {
  backend "s3" {
    bucket                      = "state"
    key                         = "OBJECT"
    encrypt                     = true
    kms_key_id                  = "KEY"
    use_path_style              = true
    skip_credentials_validation = true
    skip_metadata_api_check     = true
    skip_requesting_account_id  = true
  }
}

output "greeting" { value = "hello" }
"""
DATA_SOURCE = """
terraform {
  required_providers {
    aws = { source = "PROVIDER" }
  }
}

provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
}

data "aws_kms_key" "found" {
  for_each = toset(KEYS)
  key_id   = each.key
}

output "arns" { value = distinct([for key in data.aws_kms_key.found : key.arn]) }
"""
OBJECT = """
terraform {
  required_providers {
    aws = { source = "PROVIDER" }
  }
}

provider "aws" {
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
}

variable "content" {}

resource "aws_s3_object" "file" {
  bucket                 = "state"
  key                    = "NAME"
  content                = var.content
  server_side_encryption = "AES256"
}
"""


class Keys:
    """An upgraded installation, with one key from before ``upgrade finish`` and one from after it."""

    def __init__(self, service: Service) -> None:
        self.service = service
        call = partial(send_raw_request, service.endpoint, service.environment)
        self.old = call("TrentService.CreateKey", {})["KeyMetadata"]
        created = run_keystead_command("key", "create", "early", "--data", str(service.data))
        assert "give them alias/early instead" in created.stderr
        run_successfully("upgrade", "finish", "--yes", "--data", service.data)
        self.new = call("TrentService.CreateKey", {})["KeyMetadata"]
        service.create_s3_client().create_bucket(Bucket="state")

    def follow_advice_for_old_key(self) -> str:
        """Create the alias as ``key show`` says, and return the alias that it then names."""
        show = partial(run_keystead_command, "key", "show", self.old["KeyId"], "--data", str(self.service.data))
        if command := show().stderr.partition("aws kms ")[2]:
            created = run_aws_command(self.service, *shlex.split(command.replace("NAME", "old")))
            assert created.returncode == 0, created.stderr
        (alias,) = re.findall(r"give them (\S+) instead", show().stderr)
        return alias


class Program:
    """Runs Terraform or OpenTofu, which reaches only the service and downloads nothing."""

    def __init__(self, name: str, service: Service, folder: Path) -> None:
        path = shutil.which(name)
        assert path, f"{name} is missing: run make soak-setup"
        self._path, self._folder = Path(path), folder
        (provider,) = (self._path.parents[1] / "plugins" / PROVIDER).glob("*/linux_*")
        settings = folder / "settings.tfrc"
        settings.write_text(f'provider_installation {{\n  dev_overrides {{ "{PROVIDER}" = "{provider}" }}\n}}\n')
        self._environment = service.environment | {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "AWS_ENDPOINT_URL": service.endpoint,
            "AWS_EC2_METADATA_DISABLED": "true",
            "CHECKPOINT_DISABLE": "1",
            "TF_CLI_CONFIG_FILE": str(settings),
        }

    def run(self, configuration: str, *commands: str) -> subprocess.CompletedProcess[str]:
        """Run commands in a new directory, and return the first that fails, or the last."""
        directory = self._folder / uuid4().hex
        directory.mkdir()
        (directory / "main.tf").write_text(configuration)
        for command in commands:
            arguments = [self._path, *command.split(), "-no-color"]
            ended = subprocess.run(
                arguments, cwd=directory, env=self._environment, capture_output=True, text=True, check=False
            )
            if ended.returncode:
                break
        return ended


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Keys]:
    archive = REPOSITORY / "tests" / "releases" / "8" / "objects.tar.xz"
    released = ReleasedInstallation(archive, tmp_path_factory.mktemp("terraform"))
    with running_keystead(released.data, "--storage", "--storage-port", "0") as service:
        yield Keys(service)


@pytest.fixture(params=["terraform", "tofu"])
def program(request: pytest.FixtureRequest, keys: Keys, tmp_path: Path) -> Program:
    return Program(request.param, keys.service, tmp_path)


def assert_state_is_encrypted(program: Program, keys: Keys, reference: str, arn: str) -> None:
    name = uuid4().hex
    configuration = BACKEND.replace("OBJECT", name).replace("KEY", reference)
    stored = program.run(configuration, "init", "apply -auto-approve")
    assert stored.returncode == 0, stored.stderr
    assert keys.service.create_s3_client().head_object(Bucket="state", Key=name)["SSEKMSKeyId"] == arn
    assert program.run(configuration, "init", "output -raw greeting").stdout == "hello"


def look_up_keys(program: Program, *references: str) -> subprocess.CompletedProcess[str]:
    configuration = DATA_SOURCE.replace("PROVIDER", PROVIDER).replace("KEYS", json.dumps(references))
    return program.run(configuration, "apply -auto-approve")


@pytest.mark.parametrize("member", ["KeyId", "Arn"])
def test_the_s3_backend_accepts_a_new_key(program: Program, keys: Keys, member: str) -> None:
    assert_state_is_encrypted(program, keys, keys.new[member], keys.new["Arn"])


def test_the_s3_backend_accepts_an_older_key_only_by_its_alias(program: Program, keys: Keys) -> None:
    refused = program.run(BACKEND.replace("KEY", keys.old["Arn"]), "init")
    assert "Invalid KMS Key ARN" in refused.stderr
    assert_state_is_encrypted(program, keys, keys.follow_advice_for_old_key(), keys.old["Arn"])


def test_the_data_source_finds_a_new_key(program: Program, keys: Keys) -> None:
    found = look_up_keys(program, keys.new["KeyId"], keys.new["Arn"])
    assert found.returncode == 0, found.stderr
    assert keys.new["Arn"] in found.stdout.partition("Outputs:")[2]


def test_the_data_source_finds_an_older_key_only_by_its_alias(program: Program, keys: Keys) -> None:
    assert "must be a KMS Key ID" in look_up_keys(program, keys.old["KeyId"]).stderr
    found = look_up_keys(program, keys.follow_advice_for_old_key())
    assert keys.old["Arn"] in found.stdout.partition("Outputs:")[2], found.stderr


def test_an_object_with_aes256_can_be_changed(program: Program, keys: Keys) -> None:
    """The second apply also sends the key that the first has read back."""
    name = uuid4().hex
    configuration = OBJECT.replace("PROVIDER", PROVIDER).replace("NAME", name)
    applied = program.run(configuration, *[f"apply -auto-approve -var content={text}" for text in ("old", "new")])
    assert applied.returncode == 0, applied.stderr
    assert keys.service.create_s3_client().get_object(Bucket="state", Key=name)["Body"].read() == b"new"


def test_the_guide_to_opentofu_leaves_no_secret_in_a_state_or_plan(service: Service, tmp_path: Path) -> None:
    (example,) = read_blocks("clients.md", "OpenTofu state encryption")
    key = send_raw_request(service.endpoint, service.environment, "TrentService.CreateKey", {})["KeyMetadata"]
    configuration = re.sub(r'arn:aws:kms:[^"]*', key["Arn"], example)
    configuration += '\nresource "terraform_data" "password" { input = "a secret" }\n'
    ended = Program("tofu", service, tmp_path).run(configuration, "apply -auto-approve", "plan -out saved")
    assert ended.returncode == 0, ended.stderr
    for name in ("terraform.tfstate", "saved"):
        (file,) = tmp_path.glob(f"*/{name}")
        assert b'"encrypted_data"' in file.read_bytes()
