"""``keystead policy explain``, which uses the code of the modules."""

import json
from pathlib import Path

import pytest

from keystead.cli.app import run_cli
from keystead.core.identities.principals import Identity, put_identity
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore

USER = "arn:aws:iam::111122223333:user/alice"
KEY = "arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab"
ALLOW_ACCOUNT_STATEMENT = {"Effect": "Allow", "Principal": {"AWS": "111122223333"}, "Action": "kms:*", "Resource": "*"}
DENY_SECRETS_STATEMENT = {
    "Sid": "NoSecrets",
    "Effect": "Deny",
    "Principal": "*",
    "Action": "kms:*",
    "Resource": "*",
    "Condition": {"StringEquals": {"kms:EncryptionContext:level": "secret"}},
}
IDENTITY_POLICY_STATEMENT = {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"}
GRANT = {
    "GrantId": "1",
    "GranteePrincipal": USER,
    "Operations": ["Decrypt"],
    "Constraints": {"EncryptionContextSubset": {"level": "free"}},
}


@pytest.fixture
def files(tmp_path: Path) -> Path:
    """Return a directory with policies and grants."""
    for name, statements in (
        ("key", [ALLOW_ACCOUNT_STATEMENT, DENY_SECRETS_STATEMENT]),
        ("identity", [IDENTITY_POLICY_STATEMENT]),
    ):
        written = json.dumps({"Version": "2012-10-17", "Statement": statements})
        (tmp_path / name).write_text(written, encoding="utf-8")
    (tmp_path / "grants").write_text(json.dumps({"Grants": [GRANT], "Truncated": False}), encoding="utf-8")
    (tmp_path / "none").write_text("{}", encoding="utf-8")
    return tmp_path


def _explain(files: Path, *more: str, who: str = USER, policy: str = "key") -> int:
    defaults = {"--principal": who, "--action": "kms:Decrypt", "--key": KEY}
    options = [word for option in defaults.items() if option[0] not in more for word in option]
    return run_cli(["policy", "explain", str(files / policy), *options, *more])


VERDICT_CASES = [
    ((), ExitStatus.REFUSED, "denied because no identity-based policy allows the kms:Decrypt action"),
    (("--identity-policy", "identity"), ExitStatus.DONE, "allowed"),
    (("--grants", "grants", "--encryption-context", "level=free"), ExitStatus.DONE, "allowed"),
    (
        ("--grants", "grants"),
        ExitStatus.REFUSED,
        "denied because no identity-based policy allows the kms:Decrypt action",
    ),
    (
        ("--identity-policy", "identity", "--encryption-context", "level=secret"),
        ExitStatus.REFUSED,
        "denied with an explicit deny in a resource-based policy",
    ),
]


@pytest.mark.parametrize(("options", "status", "verdict"), VERDICT_CASES)
def test_the_last_line_is_the_verdict(
    files: Path, capsys: pytest.CaptureFixture[str], options: tuple[str, ...], status: int, verdict: str
) -> None:
    """Key policy, identity policies, grants and encryption context all count; the exit status has the verdict."""
    names = {"identity", "grants"}
    assert _explain(files, *(str(files / text) if text in names else text for text in options)) == status
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == verdict
    assert any('"NoSecrets"' in line for line in lines)


def test_a_program_gets_the_verdict_as_json(files: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The reasons are the printed lines."""
    assert _explain(files, "--json") == ExitStatus.REFUSED
    found = json.loads(capsys.readouterr().out)
    assert found["allowed"] is False
    assert found["verdict"] == "denied because no identity-based policy allows the kms:Decrypt action"
    assert any('"NoSecrets"' in line for line in found["reasons"])


def test_the_root_user_needs_no_identity_policy(files: Path) -> None:
    """The request may have condition keys."""
    root = "arn:aws:iam::111122223333:root"
    assert _explain(files, "--condition", "aws:SourceIp=127.0.0.1", who=root) == 0


INVALID_INPUT_CASES = [
    ((), {"policy": "absent"}, ExitStatus.NOT_FOUND, "cannot read "),
    ((), {"policy": "none"}, ExitStatus.REFUSED, "none: "),
    ((), {"who": "alice"}, ExitStatus.USAGE, "alice cannot send requests"),
    (("--key", "x"), {}, ExitStatus.USAGE, "x is not the ARN of a key"),
    (("--condition", "x"), {}, ExitStatus.USAGE, "'x' is not a valid value for --condition"),
    (("--grants", "none"), {}, ExitStatus.REFUSED, "none does not contain grants"),
]


@pytest.mark.parametrize(("options", "more", "status", "problem"), INVALID_INPUT_CASES)
def test_input_that_cannot_be_evaluated_is_reported(
    files: Path,
    capsys: pytest.CaptureFixture[str],
    options: tuple[str, ...],
    more: dict[str, str],
    status: ExitStatus,
    problem: str,
) -> None:
    """The error goes to standard error, and the exit status tells its kind."""
    assert _explain(files, *(str(files / text) if text == "none" else text for text in options), **more) == status
    told = capsys.readouterr()
    assert problem in told.err
    assert told.out == ""


def test_a_stored_principal_is_evaluated_with_its_attached_policies(
    files: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """This covers policies, boundary and tags of a user, and a session of a role."""
    store = CredentialStore(HostDisk(files / "authentication"), SystemRandomness())
    store.create_root_user(AccountId("111122223333"))
    policy = (files / "identity").read_text()
    by_tag = policy.replace('"*"}', '"*", "Condition": {"StringEquals": {"aws:PrincipalTag/team": "red"}}}')
    role = Identity("arn:aws:iam::111122223333:role/team/app", "AROAAPP", (by_tag,), tags={"Team": "red"})
    for identity in (role, Identity(USER, "AIDAALICE", (policy,), policy.replace("Decrypt", "Encrypt"))):
        store.replace_identities(put_identity(store.identities, identity))
    assert _explain(files, "--data", str(files), who="role/team/app") == ExitStatus.DONE
    for session in ("app/ada", "arn:aws:sts::111122223333:assumed-role/app/ada"):
        assert _explain(files, "--data", str(files), "--role", "app", who=session) == ExitStatus.DONE
    assert _explain(files, "--data", str(files), who="other/ada") == ExitStatus.NOT_FOUND
    assert _explain(files, "--data", str(files), who="root") == ExitStatus.DONE
    capsys.readouterr()
    assert _explain(files, "--data", str(files), who="user/alice") == ExitStatus.REFUSED
    assert "denied because no permissions boundary allows" in capsys.readouterr().out
    assert _explain(files, "--data", str(files), who="user/bob") == ExitStatus.NOT_FOUND


def test_the_data_directory_from_the_environment_is_used(
    files: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with other commands. A principal that is not registered there can still be judged by the named policies."""
    monkeypatch.setenv("KEYSTEAD_DATA", str(files))
    store = CredentialStore(HostDisk(files / "authentication"), SystemRandomness())
    store.create_root_user(AccountId("111122223333"))
    store.replace_identities(
        put_identity(store.identities, Identity(USER, "AIDAALICE", ((files / "identity").read_text(),)))
    )
    assert _explain(files) == ExitStatus.DONE
    other = USER.replace("alice", "bob")
    assert _explain(files, who=other) == ExitStatus.REFUSED
    assert f"evaluating only the policies given as options: {other} is not registered" in capsys.readouterr().err
    assert _explain(files, "--identity-policy", str(files / "identity"), who=other) == ExitStatus.DONE


def test_the_policies_of_the_account_are_evaluated(files: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Registered account policies count, and so does one from a file."""
    root, only = "arn:aws:iam::111122223333:root", "service control policy, statement 1: "
    policy = (files / "identity").read_text()
    (files / "account").write_text(policy.replace("Decrypt", "Encrypt"))
    assert _explain(files, "--account-policy", str(files / "identity"), who=root) == ExitStatus.DONE
    assert f"{only}matches and allows" in capsys.readouterr().out
    assert _explain(files, "--account-policy", str(files / "account"), who=root) == ExitStatus.REFUSED
    assert "denied because no service control policy allows the kms:Decrypt action" in capsys.readouterr().out
    store = CredentialStore(HostDisk(files / "authentication"), SystemRandomness())
    store.create_root_user(AccountId("111122223333"))
    store.replace_identities(put_identity(store.identities, Identity(USER, "AIDAALICE", (policy,))))
    for policies, status in (((), ExitStatus.DONE), (((files / "account").read_text(),), ExitStatus.REFUSED)):
        store.replace_identities(put_identity(store.identities, Identity(root, "111122223333", policies)))
        for who in ("root", "user/alice"):
            assert _explain(files, "--data", str(files), who=who) == status


def test_two_pairs_whose_names_differ_only_in_case_are_both_evaluated(files: Path) -> None:
    """As in a module, another spelling of a name does not evade a denial."""
    options = ("--identity-policy", str(files / "identity"), "--encryption-context", "level=secret")
    assert _explain(files, *options, "--encryption-context", "Level=free") == ExitStatus.REFUSED


def test_a_misspelt_condition_key_is_reported(files: Path, capfd) -> None:
    conditions = ("--condition", "kms:ViaServise=s3", "--condition", "aws:SourceIp=192.0.2.1")
    _explain(files, "--identity-policy", str(files / "identity"), *conditions, "--json")
    (warning,) = json.loads(capfd.readouterr().out)["warnings"]
    assert "no real request has the condition key kms:ViaServise" in warning


@pytest.mark.parametrize("policy", ["key", "identity"])
def test_a_deny_that_expects_a_bucket_key_is_reported(files: Path, capfd, policy: str) -> None:
    written = json.loads((files / policy).read_text())
    condition = {"StringEquals": {"kms:EncryptionContext:aws:s3:arn": "arn:aws:s3:::payroll"}}
    written["Statement"].append(written["Statement"][0] | {"Effect": "Deny", "Condition": condition})
    (files / policy).write_text(json.dumps(written))
    assert _explain(files, "--identity-policy", str(files / "identity"), "--json") == ExitStatus.DONE
    printed = capfd.readouterr()
    (warning,) = json.loads(printed.out)["warnings"]
    assert "use StringLike with arn:aws:s3:::payroll/*" in warning
    assert "BucketKeyEnabled" in printed.err


@pytest.mark.parametrize("tag_keys", [("secret", "team"), ("team", "secret")])
def test_a_repeated_condition_key_has_all_its_values(files, tag_keys):
    denial = DENY_SECRETS_STATEMENT | {"Condition": {"ForAnyValue:StringEquals": {"aws:TagKeys": "secret"}}}
    (files / "key").write_text(json.dumps({"Statement": [ALLOW_ACCOUNT_STATEMENT, denial]}))
    root = "arn:aws:iam::111122223333:root"
    assert _explain(files, "--condition=aws:TagKeys=team", who=root) == ExitStatus.DONE
    assert _explain(files, *(f"--condition=aws:TagKeys={key}" for key in tag_keys), who=root) == ExitStatus.REFUSED


def test_an_encryption_context_cannot_have_two_values_for_one_name(files):
    assert _explain(files, "--encryption-context=level=secret", "--encryption-context=level=free") == ExitStatus.USAGE


@pytest.mark.parametrize(
    ("action", "status"),
    [
        ("kms:Decrpyt", ExitStatus.USAGE),
        ("kms:*", ExitStatus.USAGE),
        ("kms:ReEncrypt", ExitStatus.USAGE),
        ("KMS:decrypt", ExitStatus.DONE),
        ("kms:RetireGrant", ExitStatus.DONE),
    ],
)
def test_a_policy_file_is_evaluated_only_for_an_action_that_exists(files, action, status):
    root = "arn:aws:iam::111122223333:root"
    assert (
        run_cli(["policy", "explain", str(files / "key"), "--principal", root, "--key", KEY, "--action", action])
        == status
    )


@pytest.mark.parametrize(("option", "who"), [("--identity-policy", "user/alice"), ("--account-policy", "root")])
def test_a_policy_under_test_replaces_the_stored_one(files, capsys, option, who):
    allows_decrypt = (files / "identity").read_text()
    (files / "next").write_text(allows_decrypt.replace("Decrypt", "Encrypt"))
    store = CredentialStore(HostDisk(files / "authentication"), SystemRandomness())
    store.create_root_user(AccountId("111122223333"))
    for arn, unique_id in ((USER, "AIDAALICE"), ("arn:aws:iam::111122223333:root", "111122223333")):
        store.replace_identities(put_identity(store.identities, Identity(arn, unique_id, (allows_decrypt,))))
    assert _explain(files, "--data", str(files), who=who) == ExitStatus.DONE
    assert _explain(files, "--data", str(files), option, str(files / "next"), who=who) == ExitStatus.REFUSED
    assert f"{option} replaces the" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("option", "tested"),
    [
        ("--condition stage=prod", "aws:SourceIp"),
        ("--condition login.example:sub=ada", "aws:SourceIp"),
        ("--condition kms:EncryptionContext:stage=prod", "kms:EncryptionContextKeys"),
        ("--condition aws:ViaAWSService=true", "aws:ViaAWSService"),
        ("--condition aws:username=bob", "aws:username"),
        ("--condition kms:ViaService=s3.us-east-1.amazonaws.com", "aws:ViaAWSService"),
        ("--condition aws:CurrentTime=2030-01-01T00:00:00Z", "aws:EpochTime"),
        ("--region eu-west-1", "aws:RequestedRegion"),
        ("--encryption-context a=b --action kms:Sign", "aws:SourceIp"),
    ],
)
def test_the_verdict_names_an_option_that_it_does_not_reflect(files, capsys, option, tested):
    denial = DENY_SECRETS_STATEMENT | {"Condition": {"StringEquals": {tested: "other"}}}
    allowance = ALLOW_ACCOUNT_STATEMENT | {"Principal": {"AWS": USER}}
    (files / "key").write_text(json.dumps({"Statement": [allowance, denial]}))
    assert _explain(files, *option.split()) == ExitStatus.WAITING
    printed = capsys.readouterr()
    name = option.partition("=")[0] if option.startswith("--condition") else option.split()[0]
    assert printed.out.splitlines()[0] == f"allowed, but this does not fully reflect {name}"
    assert f"{name}: " in printed.err


@pytest.mark.parametrize("option", ["--read-as", "--identity-policy"])
def test_an_option_without_effect_is_refused(files, capsys, option):
    assert _explain(files, option, str(files / "identity"), who="arn:aws:iam::111122223333:root") == ExitStatus.USAGE
    printed = capsys.readouterr()
    assert (printed.out, f"omit {option}" in printed.err) == ("", True)


def test_options_that_are_applied_get_no_warning(files, capsys):
    options = ("--condition", "aws:username=alice", "--encryption-context", "level=free", "--region", "us-east-1")
    options += ("--condition", "aws:SourceIp=192.0.2.1")  # as from the console, although no policy tests it
    assert _explain(files, "--identity-policy", str(files / "identity"), *options) == ExitStatus.DONE
    printed = capsys.readouterr()
    assert (printed.out.splitlines()[0], printed.err) == ("allowed", "")
