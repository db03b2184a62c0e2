"""Regions share an archive, but each has its own domain."""

import pytest
from msgspec.structs import replace

from keystead.cli.app import run_cli
from keystead.core.domain.quorum import QuorumRules
from keystead.host.data_directory import REGIONS_DIRECTORY, DataDirectory, Installation
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.simulators.audit_trails import ACCOUNT, REGION, make_audit_block, make_user_claims, write_audit_file
from tests.simulators.parties import Parties, make_module_identity, make_person, make_quorum_rule

ADA = make_person("ada")
OTHER_REGION = "ap-south-1"


def archive_trail(archive, module, region):
    trail = archive / make_module_identity(module).id.hex()
    write_audit_file(trail, make_audit_block(1, standing=replace(make_user_claims("ada"), region=region)), by=module)
    (trail / "1.log").rename(trail / "0000000001.log")


def create_region(data, archive, module, region):
    """Return the options with which an auditor names the region's domain."""
    parties = Parties([ADA], (module,), QuorumRules(make_quorum_rule(1, ADA)))
    domain = parties.state.domain.hex()
    publish_genesis_document(HostDisk(data / "domain", public=True), parties.genesis)
    DataDirectory(data).complete_initialization(Installation(account_id=ACCOUNT, region=region, domain=domain))
    archive_trail(archive, module, region)
    return "--domain-directory", data / "domain", "--domain", domain


@pytest.fixture
def documents(tmp_path):
    options = create_region(tmp_path / "data", tmp_path / "archive", "module-1", REGION)
    create_region(tmp_path / "data" / REGIONS_DIRECTORY / OTHER_REGION, tmp_path / "archive", "module-2", OTHER_REGION)
    return options


def verify(folder, *options):
    return run_cli(["audit", "verify", "--archive", str(folder / "archive"), *map(str, options)])


@pytest.mark.usefixtures("documents")
def test_each_region_of_a_host_verifies_its_own_trails_and_names_the_other(tmp_path, capsys):
    further = tmp_path / "data" / REGIONS_DIRECTORY / OTHER_REGION
    assert verify(tmp_path, "--data", tmp_path / "data") == verify(tmp_path, "--data", further) == ExitStatus.DONE
    assert f"trails of {OTHER_REGION} were not verified" in capsys.readouterr().err
    (tmp_path / "archive" / make_module_identity("module-2").id.hex() / "0000000001.log").write_bytes(b"changed")
    assert verify(tmp_path, "--data", further) == ExitStatus.FAILED


def test_an_auditor_is_told_that_the_other_region_was_not_verified(tmp_path, documents, capsys):
    assert verify(tmp_path, *documents) == ExitStatus.WAITING
    advised = capsys.readouterr().err.rpartition("then add ")[2].split()
    assert verify(tmp_path, *documents, *advised) == ExitStatus.DONE


def test_a_stranger_cannot_add_records_to_this_region(tmp_path, documents):
    archive_trail(tmp_path / "archive", "module-3", REGION)
    assert verify(tmp_path, *documents) == verify(tmp_path, "--data", tmp_path / "data") == ExitStatus.FAILED
