"""What the jobs create and erase, and a revocation, leave behind on a principal."""

import json
import shlex
from functools import partial

import pytest
from msgspec.structs import replace

from keystead.admin.iam.principals import lock_identity_store
from keystead.core.identities.access_jobs import GUARD_POLICY_NAME
from keystead.core.identities.principals import find_identity, put_identity
from keystead.host.exit_status import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.unit.client.access.examples import build_eraser_of_0_12

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("tenant-jobs")]


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with running_keystead(tmp_path_factory.mktemp("tenant-jobs") / "data") as running:
        yield running


@pytest.fixture
def run(service, tmp_path, monkeypatch):
    monkeypatch.setenv("KEYSTEAD_DATA", str(service.data))
    run_words = partial(run_keystead_command, cwd=tmp_path)
    return lambda line: run_words(*shlex.split(line))


def test_an_eraser_does_not_lose_its_job_to_the_deny_of_create(run):
    assert run("access grant eraser --key tenant/* --job erase").returncode == ExitStatus.DONE
    refused = run("access grant eraser --key tenant/* --job create")
    assert refused.returncode == ExitStatus.REFUSED
    assert GUARD_POLICY_NAME not in run("principal show user/eraser --json").stdout
    assert run(refused.stderr.partition("separate one: keystead ")[2]).returncode == ExitStatus.DONE


def test_the_check_names_a_creator_without_its_deny_until_its_step_is_taken(service, run):
    def read_step():
        checked = run("status --check")
        finding = (checked.stdout + checked.stderr).partition("user/shop can destroy the keys")[2]
        return finding.partition("\n")[0].partition("Then run: keystead ")[2]

    assert run("access grant shop --key tenant/* --job create").returncode == ExitStatus.DONE
    with lock_identity_store(service.data, "update") as credentials:  # as an earlier version stored the job
        shop = find_identity(credentials.identities, "user/shop")
        jobs = {name: text for name, text in shop.inline_policies.items() if name != GUARD_POLICY_NAME}
        unguarded = replace(shop, policies=tuple(jobs.values()), policy_names=tuple(jobs))
        credentials.replace_identities(put_identity(credentials.identities, unguarded))
    wait_until(read_step)
    assert run(read_step()).returncode == ExitStatus.DONE
    wait_until(lambda: not read_step())


def test_a_revoked_policy_is_quoted_so_that_it_can_be_given_again(run, tmp_path):
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "kms:CreateKey", "Resource": "*"}]}
    (tmp_path / "creates.json").write_text(json.dumps(policy, indent=2))
    assert run("principal put user/by-hand --policy creates.json").returncode == ExitStatus.DONE
    revoked = run("access revoke by-hand").stdout
    assert json.JSONDecoder().raw_decode(revoked, revoked.index("{"))[0] == policy


def test_the_check_names_an_eraser_of_an_earlier_version_until_the_upgrade_is_finished(service, run):
    def is_named() -> bool:
        checked = run("status --check")
        return "access grant arn:aws:iam::000000000000:role/earlier --key" in checked.stdout + checked.stderr

    earlier = build_eraser_of_0_12("000000000000")
    with lock_identity_store(service.data, "put") as credentials:
        credentials.replace_identities(put_identity(credentials.identities, earlier))
    wait_until(is_named)
    assert "role/earlier now spares" in run("upgrade finish --yes").stderr
    wait_until(lambda: not is_named())
    assert json.loads(run("access list role/earlier --json").stdout)[0]["jobs"] == ["erase"]
