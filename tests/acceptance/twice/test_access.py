"""The commands for access and principals can be repeated, and a mistyped name never passes for a removal."""

import json
import os
import uuid
from pathlib import Path
from shutil import copytree, ignore_patterns
from subprocess import CompletedProcess

import pytest

from keystead.admin.kmip import clients
from keystead.cli.app import run_cli
from keystead.client.access import profiles
from keystead.client.access.access_key_usage import AccessKeyUsage
from keystead.client.access.iam_store import IamStore
from keystead.client.access.unfinished_profile import mark_unfinished
from keystead.host.exit_status import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import running_keystead
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.xdist_group("access twice")]
WAYS = pytest.mark.parametrize("way", [(), ("--iam",)], ids=["host", "iam"])
UNKNOWN_ID = "AKIA" + "A" * 16


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """Not the shared service, whose sessions ``replace-keys`` and ``reinstate`` would end."""
    with running_keystead(tmp_path_factory.mktemp("access") / "data", "--dev") as service:
        yield service


@pytest.fixture
def run(host, tmp_path, monkeypatch, capfd):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in {**host.environment, "HOME": str(tmp_path), "KEYSTEAD_DATA": str(host.data)}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    return lambda *words: CompletedProcess(words, run_cli(list(words)), *capfd.readouterr())


@pytest.fixture
def user():
    return f"user-{uuid.uuid4().hex}"


def list_keys(run, name):
    return json.loads(run("principal", "show", name, "--json").stdout)["access_keys"]


def assert_unknown(run, *words):
    finished = run(*words)
    assert (finished.returncode, "may already be gone" in finished.stderr) == (ExitStatus.NOT_FOUND, True), finished


@WAYS
def test_a_grant_creates_one_access_key_wherever_its_file_goes(run, user, way):
    options = (user, "--job", "view", "--output", "app", *way)
    first, second = run_twice(run, "access grant", *options)
    assert first["files"] == second["files"]
    assert run("access", "grant", *options).stderr == ""
    keys = list_keys(run, user)
    Path("app").rename("deployed")
    for words in (options, (user, "--output", "app", *way)):
        again = run("access", "grant", *words)
        assert (again.returncode, "already" in again.stdout, Path("app").exists()) == (0, True, False)
    assert list_keys(run, user) == keys
    assert run(*again.stderr.partition("run: keystead ")[2].split()).returncode == 0
    assert Path("app").exists()
    wait_until(lambda: run("access", "import", "deployed", "--profile", "probe").returncode == 0)
    run_twice(run, "access import", "deployed")
    assert run("access", "import", "app").returncode == ExitStatus.REFUSED


@WAYS
def test_an_interrupted_grant_is_finished_by_repeating_it(run, user, way, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    grant = ("access", "grant", user, "--job", "view", "--output", "app", *way)
    with monkeypatch.context() as patch:
        patch.setattr(profiles, "format_profile_file", interrupt)
        assert run(*grant).returncode != 0
    (lost,) = list_keys(run, user)
    assert lost in run(*grant).stderr
    (saved,) = list_keys(run, user)
    assert saved in Path("app").read_text()


def test_a_repeated_grant_keeps_an_access_key_whose_use_is_unknown(run, user, monkeypatch):
    with pytest.raises(KeyboardInterrupt), mark_unfinished(Path("app"), overwrite=False):
        raise KeyboardInterrupt
    run("access", "grant", user, "--job", "view", "--output", "deployed", "--iam")
    keys = list_keys(run, user)
    monkeypatch.setattr(IamStore, "read_usage", lambda *_: AccessKeyUsage({}, 0, frozenset(keys)))
    assert run("access", "grant", user, "--job", "view", "--output", "app", "--iam").returncode == 0
    assert list_keys(run, user) == keys


def test_access_ends_once(run, user):
    run("access", "grant", user, "--job", "view")
    run_twice(run, "access revoke", user, "--job", "view")
    run_twice(run, "access revoke", user)
    run("principal", "session", user)
    run_twice(run, "access revoke", user)
    run_twice(run, "principal remove", user)
    assert "already removed" in run("access", "revoke", user).stdout
    for command in (("access", "revoke"), ("principal", "remove")):
        assert_unknown(run, *command, f"{user}x")
    run_twice(run, "principal reinstate", f"user/{user}")


def test_retiring_keeps_the_last_access_key(run, user):
    run("principal", "put", f"user/{user}")

    def run_and_move_profile(*words):
        finished = run(*words)
        Path("new").unlink()
        return finished

    _, newer = run_twice(run_and_move_profile, "access issue", user, "--output", "new")
    run_twice(run, "access retire", user, "--yes")
    assert run("access", "retire", user, "--yes", "--iam").returncode == ExitStatus.REFUSED
    assert list_keys(run, user) == [newer["access_key"]]


def test_the_old_access_key_does_not_pass_for_retired_once_its_successor_is_revoked(run, user):
    run("principal", "put", f"user/{user}")
    old, new = (json.loads(run("access", "issue", user, "--output", file, "--json").stdout) for file in ("old", "new"))
    assert run("access", "revoke", new["access_key"]).returncode == 0
    assert run("access", "retire", user, "--yes").returncode == ExitStatus.REFUSED
    assert list_keys(run, user) == [old["access_key"]]


def test_access_keys_of_any_account_are_revoked_by_their_ids(run, user):
    arn = f"arn:aws:iam::111122223333:user/{user}"
    run("principal", "put", arn)
    first, second = (report["AccessKeyId"] for report in run_twice(run, "principal key", arn))
    assert_unknown(run, "access", "revoke", first, UNKNOWN_ID)
    assert run("access", "revoke", first, "--job", "view").returncode == ExitStatus.USAGE
    assert list_keys(run, arn) == [first, second]
    run_twice(run, "principal revoke", first)
    revoked = run("access", "revoke", second, first).stdout.splitlines()
    assert [line.split()[:3] for line in revoked] == [["revoked", second, "of"], [first, "is", "already"]]


@WAYS
def test_a_word_that_is_both_an_id_and_a_name_is_refused(run, user, way):
    run("access", "grant", user, "--job", "view", *way)
    (key_id,) = list_keys(run, user)
    run("access", "grant", key_id, "--job", "view", *way)
    refusal = run("access", "revoke", key_id, *way)
    assert (refusal.returncode, list_keys(run, user)) == (ExitStatus.USAGE, [key_id])
    for line in refusal.stderr.splitlines()[1:]:
        assert run(*line.partition(": keystead ")[2].split()).returncode == 0, line
    assert list_keys(run, user) == list_keys(run, f"user/{key_id}") == []


def test_iam_revokes_an_access_key_but_has_no_evidence_afterwards(run, user):
    run("access", "grant", user, "--job", "view", "--iam")
    (key_id,) = list_keys(run, user)
    assert run("access", "revoke", key_id, "--iam").stdout.startswith(f"revoked {key_id} of ")
    assert_unknown(run, "access", "revoke", key_id, "--iam")
    assert list_keys(run, user) == []


def test_settings_are_stored_once(run, user):
    Path("policy").write_text('{"Statement": {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}}')
    run_twice(run, "principal put", f"user/{user}", "--tag", "team=red", "--policy", "policy")
    run_twice(run, "principal update", user, "--remove-tag", "team", "--remove-policy", "policy-1")
    assert_unknown(run, "principal", "update", user, "--remove-tag", "taem")
    run_twice(run, "principal issuer put", user, "--url", "https://localhost:1", "--audience", "keystead")
    run_twice(run, "principal issuer remove", user)
    assert_unknown(run, "principal", "issuer", "remove", f"{user}x")
    signer, _ = run_twice(run, "signer")
    registering = ("principal", "key", user, "--public", signer["PublicHalf"], "--json")
    assert [json.loads(run(*registering).stdout)["changed"] for _ in range(2)] == [True, False]


def test_kmip_clients_are_added_and_revoked_once(run, user):
    first, second = run_twice(run, "kmip add-client", user, "--output", "first")
    assert first["fingerprint"] == second["fingerprint"]

    def run_and_move_files(*words):
        finished = run(*words)
        Path("renewed").rename(uuid.uuid4().hex)
        return finished

    run_twice(run_and_move_files, "kmip renew", user, "--output", "renewed")
    run("principal", "update", user, "--remove-policy", "kmip")
    run_twice(run, "kmip restore-policy", user)
    run_twice(run, "kmip revoke", user, "--fingerprint", first["fingerprint"])
    run_twice(run, "kmip revoke", user, "--all")
    assert_unknown(run, "kmip", "revoke", user, "--fingerprint", "00" * 32)
    run("principal", "put", f"user/{user}x")
    assert_unknown(run, "kmip", "revoke", f"{user}x", "--all")


def test_a_certificate_that_another_client_has_now_is_not_revoked_already(run, user):
    fingerprint = json.loads(run("kmip", "add-client", user, "--output", "files", "--json").stdout)["fingerprint"]
    run("kmip", "revoke", user, "--all")
    assert run("kmip", "add-client", f"{user}x", "--certificate", "files/client.pem").returncode == 0
    refusal = run("kmip", "revoke", user, "--fingerprint", fingerprint)
    assert refusal.returncode == ExitStatus.NOT_FOUND
    assert run(*refusal.stderr.partition("run: keystead ")[2].split()).stdout == f"revoked {fingerprint}\n"


def test_a_killed_kmip_registration_is_finished_by_repeating_it(run, user, monkeypatch):
    def keep_files_and_fail(*_):
        copytree("first", "left")
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(clients, "lock_identity_store", keep_files_and_fail)
        run("kmip", "add-client", user, "--output", "first")
    copytree("left", "stale")
    report, _ = run_twice(run, "kmip add-client", user, "--output", "left")
    assert sorted(map(str, Path("left").glob("[!.]*"))) == sorted(report["files"])
    assert Path("left/client.key").read_bytes() != Path("stale/client.key").read_bytes()

    # Killed after the registration, the command leaves a key that the client needs.
    Path("left/.unregistered").write_text(report["fingerprint"])
    key = Path("left/client.key").read_bytes()
    assert run("kmip", "renew", user, "--output", "left").returncode == ExitStatus.REFUSED
    assert Path("left/client.key").read_bytes() == key


def test_sessions_and_keys_are_replaced_each_time_but_principals_are_restored_once(run, host, user):
    # The service may rename a temporary file at any moment, such as that with the last uses.
    copytree(host.data / "authentication", "older/authentication", ignore=ignore_patterns("*.sock*", "*.new"))
    run("principal", "put", f"user/{user}")
    run_twice(run, "principal session", user)
    run_twice(run, "principal end-sessions", user)
    run_twice(run, "principal replace-keys")
    run_twice(run, "principal reinstate", "./older/", "--yes")
