"""The job erase spares a key with a name outside its prefix, also where 0.12 has granted it."""

import shlex

import pytest
from msgspec.structs import replace

from keystead.admin.iam.principals import lock_identity_store, read_identity_store
from keystead.admin.provision.upgrade.erase_jobs import limit_erase_jobs
from keystead.cli.app import run_cli
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import list_allowed_actions
from keystead.core.identities import access_jobs
from keystead.core.identities.principals import MAX_TOTAL_POLICY_BYTES, Identity, find_identity, put_identity
from keystead.host.endpoint import Endpoint, write_endpoint_file
from keystead.host.exit_status import ExitStatus
from tests.unit.admin.iam.principal_shell import ACCOUNT, data
from tests.unit.client.access.examples import build_eraser_of_0_12

__all__ = ["data"]

PLACE = f"arn:aws:kms:us-east-1:{ACCOUNT}"
SCOPE = access_jobs.Scope(f"{PLACE}:alias/tenant/*")
ERASER = build_eraser_of_0_12(ACCOUNT)


def store(data, eraser: Identity) -> None:
    with lock_identity_store(data, "put") as credentials:
        credentials.replace_identities(put_identity(credentials.identities, eraser))


def may_shred(data, *names: str) -> bool:
    stored = read_identity_store(data)
    key = KeyFacts(arn=f"{PLACE}:key/any", aliases=tuple(f"alias/{name}" for name in names))
    eraser = find_identity(stored.identities, ERASER.arn)
    return "keystead:ShredKey" in list_allowed_actions(key, CallerDirectory(stored, 0), eraser, {})


@pytest.mark.parametrize(
    ("names", "is_allowed"),
    [(["tenant/1"], True), (["tenant/1", "tenant/2"], True), (["payroll", "tenant/2"], False), ([], False)],
)
def test_a_rewritten_job_needs_a_name_and_all_names_in_its_prefix(data, names, is_allowed):
    store(data, ERASER)
    assert may_shred(data, *names) == bool(names)
    limit_erase_jobs(data)
    assert may_shred(data, *names) == is_allowed


def test_both_forms_are_the_same_job():
    renewed = access_jobs.replace_access(ERASER, {SCOPE: ["erase"]}, renewed=[SCOPE])
    assert access_jobs.read_access(ERASER) == access_jobs.read_access(renewed) == {SCOPE: ["erase"]}
    assert [access_jobs.list_wide_erase_scopes(form) for form in (ERASER, renewed)] == [[SCOPE], []]
    assert access_jobs.replace_access(ERASER, {}).policies == access_jobs.replace_access(renewed, {}).policies == ()


def test_a_job_without_room_is_named_with_the_command_that_rewrites_it(data, capsys):
    filler = '{"Statement":{"Effect":"Allow","Action":"kms:ListKeys","Resource":"*"}}'
    filler = filler[:-1].ljust(MAX_TOTAL_POLICY_BYTES - ERASER.total_policy_bytes - 1) + "}"
    store(data, replace(ERASER, policies=(*ERASER.policies, filler), policy_names=(*ERASER.policy_names, "filler")))
    limit_erase_jobs(data)
    advised = shlex.split(capsys.readouterr().err.partition("grant it again: keystead ")[2])
    store(data, ERASER)
    write_endpoint_file(data, Endpoint("http://127.0.0.1:0", "us-east-1"))
    assert run_cli([*advised, "--data", str(data)]) == ExitStatus.DONE
    assert not may_shred(data, "payroll", "tenant/2")
