"""``keystead principal issuer`` without a running service."""

import json
import shlex
import shutil
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.admin.iam import issuers
from keystead.cli.app import run_cli
from keystead.core.common_metrics import Sample
from keystead.core.identities.issuers import parse_key_set
from keystead.core.identities.store import IdentityStore
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.questions import find_repetition
from tests.simulators.identity_trail import initialize_authentication
from tests.simulators.web_tokens import make_key_set

CLUSTER_ISSUER_URL = "https://kubernetes.default.svc.cluster.local"


class Shell:
    """Runs ``keystead principal issuer`` commands."""

    def __init__(self, data: Path, printed: pytest.CaptureFixture[str]) -> None:
        """Write the issuer's keys into the data directory of a first start."""
        initialize_authentication(data, AccountId("123456789012"))
        self.keys = data / "keys.json"
        self.keys.write_text(json.dumps(make_key_set()))
        self._data = data
        self._printed = printed

    def run(self, *arguments: str) -> tuple[int, str, str]:
        """Return the exit status of a command, and what it prints to the two outputs."""
        return self.run_principal("issuer", *arguments)

    def run_principal(self, *arguments: str) -> tuple[int, str, str]:
        """Run any subcommand of ``keystead principal``."""
        self._printed.readouterr()
        status = run_cli(["principal", *arguments, "--data", str(self._data)])
        return status, *self._printed.readouterr()

    def put(self, name: str, *arguments: str) -> tuple[int, str, str]:
        """Register an issuer with the keys in the file."""
        return self.run("put", name, "--keys", str(self.keys), *arguments)

    def read_identity_store(self) -> IdentityStore:
        """Return the register."""
        return CredentialStore(HostDisk(self._data / "authentication"), SystemRandomness()).current

    def list_issuers(self) -> Any:
        """Return all issuers."""
        return json.loads(self.run("list", "--json")[1])


@pytest.fixture
def shell(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Shell:
    return Shell(tmp_path, capsys)


def test_an_issuer_can_be_added_and_removed(shell: Shell) -> None:
    """A program can read what the first command prints into a trust policy."""
    arn = "arn:aws:iam::123456789012:oidc-provider/shop.example"
    assert shell.put("shop.example", "--audience", "https://keys.example", "--url", CLUSTER_ISSUER_URL) == (
        0,
        f"{arn}\n",
        "keystead: registered the issuer shop.example\n",
    )
    entry = {
        "name": "shop.example",
        "arn": arn,
        "url": CLUSTER_ISSUER_URL,
        "audiences": ["https://keys.example"],
        "subject_claim": "sub",
        "keys": ["1 (RS256)"],
        "fetched": False,
        "membership_claims": [],
        "accepts_access_tokens": False,
        "accepts_unverified_email": False,
        "fetch_error": "",
        "skipped_keys": [],
    }
    assert shell.list_issuers() == [entry]
    shown = shell.run("list")[1]
    assert "shop.example" in shown
    assert CLUSTER_ISSUER_URL in shown
    assert shell.run("remove", "shop.example")[0] == ExitStatus.DONE
    assert shell.list_issuers() == []
    assert shell.run("remove", "shop.exmaple")[0] == ExitStatus.NOT_FOUND


def test_adding_an_issuer_again_does_not_revive_its_sessions(shell: Shell) -> None:
    """It may have been removed because of them."""
    begun = HostClock().now()
    for command in ("put", "remove", "put"):
        keys = ("--keys", str(shell.keys), "--audience", "keys") if command == "put" else ()
        assert shell.run(command, "shop.example", *keys)[0] == ExitStatus.DONE
    (end,) = shell.read_identity_store().ended
    assert end.name == "shop.example|"
    assert end.before >= begun
    shell.put("shop.example", "--audience", "other")
    assert shell.read_identity_store().ended == (end,)


def test_tokens_for_aws_are_accepted_only_if_the_operator_allows_them(shell: Shell) -> None:
    """Whoever is shown one could use it at AWS, and the other way round."""
    name = "token.actions.githubusercontent.com"
    status, _, told = shell.put(name, "--audience", "sts.amazonaws.com")
    assert status == ExitStatus.REFUSED
    assert "--accept-aws-tokens" in told
    assert shell.put(name)[0] == ExitStatus.USAGE
    assert shell.list_issuers() == []
    assert shell.put(name, "--accept-aws-tokens")[0] == ExitStatus.DONE
    assert [(one["url"], one["audiences"]) for one in shell.list_issuers()] == [
        (f"https://{name}", ["sts.amazonaws.com"])
    ]


def test_a_file_without_keys_is_refused(shell: Shell) -> None:
    shell.keys.write_text("{}")
    status, _, told = shell.put("shop.example", "--audience", "keys")
    assert status == ExitStatus.REFUSED
    assert "not a JSON Web Key Set" in told


def test_keys_may_be_fetched(shell: Shell) -> None:
    """From the URL of the issuer, which must have TLS. They are not there at once."""
    status, shown, told = shell.run("put", "login.example", "--audience", "keys")
    assert (status, shown) == (ExitStatus.DONE, "arn:aws:iam::123456789012:oidc-provider/login.example\n")
    assert "once Keystead runs with --issuer-host" in told
    assert "not fetched yet" in shell.run("list")[1]
    status, _, told = shell.run("put", "shop.example", "--audience", "keys", "--url", "http://shop.example")
    assert status == ExitStatus.USAGE
    assert "--keys" in told
    assert [(one["name"], one["fetched"]) for one in shell.list_issuers()] == [("login.example", True)]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_key_set_is_read_as_editors_save_it_and_skipped_keys_are_named(shell: Shell, encoding: str) -> None:
    (key,) = make_key_set()["keys"]
    del key["alg"]
    shell.keys.write_text(json.dumps({"keys": [key, {**key, "kid": "short", "n": "AQAB"}]}), encoding)
    status, _, told = shell.put("shop.example", "--audience", "keys")
    assert status == ExitStatus.DONE
    assert "skipped key short: an RSA key must have" in told
    assert shell.list_issuers()[0]["keys"] == ["1 (RS256, RS384, RS512, PS256, PS384, PS512)"]


def test_a_syntax_error_in_a_key_set_is_reported_with_its_line_number(shell: Shell) -> None:
    shell.keys.write_text('{"keys": [\n{},\n]}')
    assert "line 2, column 3, a comma after the last value" in shell.put("shop.example", "--audience", "keys")[2]


def test_commands_warn_about_trust_policies_that_no_token_can_match(shell: Shell, tmp_path: Path) -> None:
    def put_role(claim: str) -> tuple[int, str, str]:
        statement = {
            "Effect": "Allow",
            "Principal": {"Federated": "arn:aws:iam::123456789012:oidc-provider/shop.example"},
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Condition": {"StringEquals": {"shop.example:aud": "keys", f"shop.example:{claim}": "ops"}},
        }
        (tmp_path / "trust").write_text(json.dumps({"Statement": statement}))
        return shell.run_principal("put", f"role/{claim}", "--trust", str(tmp_path / "trust"))

    status, _, told = put_role("sub")
    assert (status, "names the provider shop.example" in told) == (ExitStatus.DONE, True)
    assert shell.run_principal("check")[0] == ExitStatus.WAITING
    assert shell.put("shop", "--audience", "keys")[2] == "keystead: registered the issuer shop\n"
    assert shell.put("shop.example", "--audience", "keys", "--membership-claim", "groups")[2].count("\n") == 1
    status, _, messages = put_role("groups")
    assert (status, messages.count("\n")) == (ExitStatus.DONE, 1)
    assert shell.run_principal("check")[0] == ExitStatus.DONE
    assert "role/groups: Statement 1 has no effect" in shell.put("shop.example", "--audience", "keys")[2]
    assert "role/sub: Statement 1 names the provider" in shell.run("remove", "shop.example")[2]


@pytest.mark.parametrize("is_removed", [False, True])
def test_another_provider_gets_the_roles_of_a_name_only_after_a_yes(shell: Shell, tmp_path: Path, is_removed) -> None:
    arn = shell.put("login", "--audience", "keys", "--url", "https://old.example")[1].strip()
    statement = {"Effect": "Allow", "Principal": {"Federated": arn}, "Action": "sts:AssumeRoleWithWebIdentity"}
    statement["Condition"] = {"StringEquals": {"login:sub": "ada", "login:aud": "keys"}}
    (tmp_path / "trust").write_text(json.dumps({"Statement": statement}))
    assert shell.run_principal("put", "role/payments", "--trust", str(tmp_path / "trust"))[0] == ExitStatus.DONE
    assert shell.put("login", "--audience", "keys", "--url", "https://old.example")[0] == ExitStatus.DONE
    if is_removed:
        shell.run("remove", "login")
    before = shell.read_identity_store()
    status, _, told = shell.put("login", "--audience", "keys", "--url", "https://new.example")
    assert (status, "role/payments" in told, shell.read_identity_store()) == (ExitStatus.REFUSED, True, before)
    assert shell.put("login", "--audience", "keys", "--url", "https://new.example", "--yes")[0] == ExitStatus.DONE
    assert shell.read_identity_store().ended[0].before > before.ended[0].before


def test_a_new_url_ends_sessions_and_so_needs_every_host(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    class UnconfirmedChange(issuers.IdentityChange):
        def __init__(self, data: Path, subcommand: str) -> None:
            super().__init__(data, subcommand)
            self.status = ExitStatus.WAITING

    monkeypatch.setattr(issuers, "IdentityChange", UnconfirmedChange)
    urls = ("https://old.example", "https://old.example", "https://new.example")
    statuses = [shell.put("login", "--audience", "keys", "--url", url)[0] for url in urls]
    assert statuses == [ExitStatus.DONE, ExitStatus.DONE, ExitStatus.WAITING]


def test_replacing_an_issuer_reports_each_setting_that_changes(shell: Shell) -> None:
    shell.put("shop.example", "--audience", "keys", "--subject-claim", "upn")
    assert shell.put("shop.example", "--audience", "keys", "--subject-claim", "upn")[2].endswith("has these settings\n")
    told = shell.run("put", "shop.example", "--audience", "other", "--subject-claim", "sub", "--yes")[2]
    assert "--subject-claim: was upn, is now sub" in told
    assert "--audience: was keys, is now other" in told
    assert "--keys: was supplied in a file, is now fetched" in told


def test_supplied_keys_give_way_to_fetched_ones_only_on_request(shell: Shell) -> None:
    """Most clusters have the same issuer URL, at which the fetcher would find the keys of its own cluster."""
    shell.put("far", "--audience", "keys", "--url", CLUSTER_ISSUER_URL)
    supplied = shell.read_identity_store().issuers
    status, _, refusal = shell.run("put", "far", "--audience", "keys", "--audience", "more")
    assert (status, shell.read_identity_store().issuers) == (ExitStatus.REFUSED, supplied)
    assert run_cli(find_repetition(refusal)) == ExitStatus.DONE
    assert shell.list_issuers()[0]["keys"] == []
    assert shell.run("put", "far", "--audience", "keys")[0] == ExitStatus.DONE


def test_new_keys_do_not_reset_who_a_token_stands_for(shell: Shell) -> None:
    shell.put("shop.example", "--audience", "keys", "--subject-claim", "upn", "--url", "https://shop.example/staff")
    told = shell.put("shop.example", "--audience", "keys")[2]
    assert "kept --url https://shop.example/staff" in told
    assert "kept --subject-claim upn" in told
    (issuer,) = shell.read_identity_store().issuers
    assert (issuer.url, issuer.subject) == ("https://shop.example/staff", "upn")


@pytest.mark.parametrize("claim", ["email", "preferred_username"])
def test_a_subject_that_people_may_choose_causes_a_warning(shell: Shell, claim: str) -> None:
    status, _, told = shell.put("shop.example", "--audience", "keys", "--subject-claim", claim)
    assert (status, f"can change their own {claim}" in told) == (ExitStatus.DONE, True)


def test_withdrawing_a_key_or_an_audience_says_that_sessions_remain(shell: Shell) -> None:
    shell.put("shop.example", "--audience", "keys", "--audience", "other")
    assert "end-sessions" in shell.put("shop.example", "--audience", "keys")[2]
    shell.keys.write_text(json.dumps({"keys": make_key_set()["keys"] + make_key_set(2)["keys"]}))
    assert shell.put("shop.example", "--audience", "keys")[2] == "keystead: updated the issuer shop.example\n"
    shell.keys.write_text(json.dumps(make_key_set(2)))
    advice = shell.put("shop.example", "--audience", "keys")[2].partition("keystead principal ")[2]
    assert "revoked the sessions of shop.example| " in shell.run_principal(*shlex.split(advice))[1]


def test_ending_the_sessions_of_a_mistyped_subject_does_not_report_success(shell: Shell) -> None:
    shell.put("shop.example", "--audience", "keys")
    status, shown, told = shell.run_principal("end-sessions", "shop.example|alcie")
    assert (status, shown, "no recent session" in told) == (ExitStatus.NOT_FOUND, "", True)
    assert "shop.example|alcie" in [revocation.name for revocation in shell.read_identity_store().ended]


def test_reinstating_an_older_identity_store_lists_what_it_undoes(shell: Shell, tmp_path: Path) -> None:
    shell.run_principal("put", "user/alice")
    shutil.copytree(tmp_path / "authentication", tmp_path / "backup" / "authentication")
    shell.run_principal("remove", "user/alice")
    status, _, told = shell.run_principal("reinstate", str(tmp_path / "backup"), "--yes")
    assert (status, "user/alice" in told) == (ExitStatus.DONE, True), told


def test_reinstating_reports_later_issuers_as_kept(shell: Shell, tmp_path: Path) -> None:
    shutil.copytree(tmp_path / "authentication", tmp_path / "backup" / "authentication")
    shell.put("shop.example", "--audience", "keys")
    shell.run_principal("replace-keys")
    _, shown, told = shell.run_principal("reinstate", str(tmp_path / "backup"), "--json")
    report = json.loads(shown)
    assert report["undone"] == []
    assert "issuers shop.example created" in report["kept"][0]
    assert [issuer["name"] for issuer in shell.list_issuers()] == ["shop.example"]
    advised = shlex.split(told.rpartition("as they were: keystead ")[2])
    assert run_cli(advised) == ExitStatus.DONE


def test_checks_and_lists_say_what_they_have_not_read(shell: Shell) -> None:
    shell.run("put", "login.example", "--audience", "keys")
    assert "failed fetches of keys are not shown" in shell.run("list")[2]
    assert "not checked: key policies" in shell.run_principal("check")[2]


def test_unverified_addresses_need_the_option_each_time(shell: Shell) -> None:
    issuer, option = ("shop", "--audience", "keys"), "--accept-unverified-email"
    shell.put(*issuer, "--subject-claim", "email")
    assert "can assume that person's roles" in shell.put(*issuer, option)[2]
    assert shell.list_issuers()[0]["accepts_unverified_email"]
    assert f"{option}: was on, is now off" in shell.put(*issuer)[2]


@pytest.mark.parametrize("option", ["--policy", "--boundary"])
def test_a_claim_outside_a_trust_policy_gets_a_warning(shell: Shell, tmp_path: Path, option: str) -> None:
    file, warning = tmp_path / "policy.json", "only trust policies see the claim cluster-a:sub"
    condition = {"StringEquals": {"Cluster-A:sub": "reports"}}
    file.write_text(
        json.dumps({"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition}})
    )
    assert warning not in shell.run_principal("put", "role/shop", option, str(file))[2]
    assert shell.run_principal("check")[0] == ExitStatus.DONE
    assert warning in shell.put("cluster-a", "--audience", "keys")[2]
    for command in ("put", "update"):
        assert warning in shell.run_principal(command, "role/shop", option, str(file))[2]
    status, printed, _ = shell.run_principal("check")
    assert (status, warning in printed) == (ExitStatus.WAITING, True)


def test_a_fetch_is_promised_only_for_an_issuer_without_keys(shell: Shell, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(issuers, "_read_authentication_metrics", lambda _: [Sample("running", (), 1.0)])
    put = ("put", "login.example", "--audience", "keys")
    assert "within seconds" in shell.run(*put)[2]
    store = CredentialStore(HostDisk(tmp_path / "authentication"), SystemRandomness())
    fetched = replace(store.current.issuers[0], keys=parse_key_set(shell.keys.read_bytes(), print))
    store.save_new_version(replace(store.current, issuers=(fetched,)))
    told = shell.run(*put)[2]
    assert "within seconds" not in told
    assert "the stored ones stay valid" in told
    assert "former keys" not in told
    assert run_cli(shlex.split(told.partition("after: keystead ")[2].splitlines()[0])) == ExitStatus.DONE
    assert "within seconds" in shell.run(*put)[2]
