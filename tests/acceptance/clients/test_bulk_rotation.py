"""``keystead key rotate`` with many keys, and ``status --exposed-at`` with several regions."""

import json
from datetime import UTC, datetime

import pytest

from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import DEFAULT_QUOTAS, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    options = ("--region", "us-east-1", "--region", "eu-west-1")
    with running_keystead(tmp_path_factory.mktemp("regions") / "data", *options, quotas=DEFAULT_QUOTAS) as service:
        yield service


@pytest.fixture
def run(regions, capsys):
    def run_command(line, status=ExitStatus.DONE):
        found = run_cli([*line.split(), "--data", str(regions.data)])
        printed = capsys.readouterr()
        assert found == status, printed
        return printed

    return run_command


def test_each_key_is_rotated_skipped_or_named(regions, run):
    client = regions.create_client()
    of_other_tests = {key["KeyId"] for key in client.list_keys()["Keys"]}

    def create(**options):
        return client.create_key(**options)["KeyMetadata"]["KeyId"]

    def rotate(options, status=ExitStatus.DONE):
        printed = run(f"key rotate {options} --json", status)
        outcomes = json.loads(printed.out)
        assert f"{len(outcomes)} of {len(outcomes)}: " in printed.err
        assert all(f"{outcome['name']}: {outcome['reason']}" in printed.err for outcome in outcomes)
        return {outcome["id"]: outcome["result"] for outcome in outcomes if outcome["id"] not in of_other_tests}

    first, second, disabled, related = create(), create(), create(), create(MultiRegion=True)
    others = [create(Origin="EXTERNAL"), disabled]
    mac = create(KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC")
    client.create_alias(AliasName="alias/first", TargetKeyId=first)
    client.disable_key(KeyId=disabled)
    client.replicate_key(KeyId=related, ReplicaRegion="eu-west-1")
    wait_until(lambda: regions.create_client("eu-west-1").describe_key(KeyId=related)["KeyMetadata"]["Enabled"])
    since = f"--unless-rotated-since {datetime.now(UTC).isoformat()}"
    newer = create()

    run("key rotate first misspelled", ExitStatus.NOT_FOUND)
    assert not client.list_key_rotations(KeyId=first)["Rotations"]
    assert rotate(f"first {first} {newer}") == {first: "rotated", newer: "rotated"}
    assert rotate(f"first {second} {since}") == {first: "skipped", second: "rotated"}
    assert "rotate its primary key in us-east-1" in run(f"key rotate --all {since} --region eu-west-1", 6).err
    expected = dict.fromkeys((first, second, newer, mac), "skipped") | dict.fromkeys(others, "failed")
    assert rotate(f"--all {since}", ExitStatus.WAITING) == expected | {related: "rotated"}
    assert rotate(f"--all {since}", ExitStatus.WAITING) == expected | {related: "skipped"}
    run("key rotate first")
    assert len(client.list_key_rotations(KeyId=first)["Rotations"]) == 2


@pytest.mark.parametrize(
    "line",
    [
        "key rotate",
        "key rotate first --all",
        "key rotate --all --never",
        "key rotate --all --unless-rotated-since 2020-01-31T12:00",
        "key rotate --all --unless-rotated-since 2999-01-31T12:00Z",
        "status --exposed-at 2020-01-31T12:00",
        "status --exposed-at 2020-01-31T12:00Z --check",
        "status --not-exposed module-1",
    ],
)
def test_an_unclear_command_is_refused(run, line):
    run(line, ExitStatus.USAGE)


def test_the_exposure_covers_all_regions_and_leaves_out_what_the_operator_names(run):
    status = f"status --exposed-at {datetime.now(UTC).isoformat()}"
    printed = run(status, ExitStatus.WAITING).out
    assert all(
        f"{name} in {region}" in printed for name in ("module-1", "operator") for region in ("us-east-1", "eu-west-1")
    )
    narrowed = run(f"{status} --not-exposed module-1", ExitStatus.WAITING).out.partition("work from")[2]
    assert narrowed.count("module-1") == narrowed.count("--not-exposed module-1 --key OPERATOR_KEY") == 1
    run(f"{status} --not-exposed module-9", ExitStatus.NOT_FOUND)
    run(f"{status} --backup-keys missing.keys", ExitStatus.NOT_FOUND)


def test_the_exposure_names_a_second_job_until_it_has_the_new_recovery_key(tmp_path, monkeypatch, capsys):
    def run(line):
        status = run_cli(line.split())
        return status, capsys.readouterr()

    def list_unread():
        report = json.loads(run(f"status --exposed-at {theft} --backup-keys new.keys --json")[1].out)
        return [place["what"] for place in report["coverage"]["unread"]]

    monkeypatch.chdir(tmp_path)
    with running_keystead(tmp_path / "keystead-data"):
        for directory in ("weekly", "daily"):
            (tmp_path / directory).mkdir()
        run("backup keygen --recovery-key old.key --output old.keys")
        assert run("backup --to weekly --encrypt-with old.keys")[0] == ExitStatus.DONE
        theft = datetime.now(UTC).isoformat()
        run("backup keygen --recovery-key new.key --new-recovery-key --output new.keys")
        assert run("backup --to daily --encrypt-with new.keys")[0] == ExitStatus.DONE
        (job,) = list_unread()
        assert next((tmp_path / "weekly").glob("*.age")).name in job
        assert run("backup --to weekly --encrypt-with new.keys")[0] == ExitStatus.DONE
        assert not list_unread()


def test_a_recovery_key_of_automatic_backups_and_a_job_is_replaced_in_both(tmp_path, monkeypatch, capsys):
    def follow_advice():
        capsys.readouterr()
        run_cli(f"status --exposed-at {theft} --json".split())
        first = json.loads(capsys.readouterr().out)["exposed"][0]
        assert first["secret"]["kind"] == "recovery-key"
        command = first["commands"][0].replace("FILE", "new.keys")
        assert run_cli(command.split()[1:]) == ExitStatus.DONE
        return command

    monkeypatch.chdir(tmp_path)
    with running_keystead(tmp_path / "keystead-data"):
        for directory in ("files", "target"):
            (tmp_path / directory).mkdir()
        for line in (
            "backup setup --to target --recovery-key old.key",
            "backup keygen --recovery-key old.key --output old.keys",
            "backup --to files --encrypt-with old.keys",
        ):
            assert run_cli(line.split()) == ExitStatus.DONE
        theft = datetime.now(UTC).isoformat()
        assert "recipient replace" in follow_advice()
        assert "keygen" in follow_advice()


def test_a_key_whose_rotations_cannot_be_read_is_not_rotated_again(regions, run):
    client = regions.create_client()
    statement = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Resource": "*"}
    policy = {"Version": "2012-10-17", "Statement": statement | {"NotAction": "kms:ListKeyRotations"}}
    key = client.create_key(Policy=json.dumps(policy))["KeyMetadata"]["KeyId"]
    material = client.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]
    since = f"--unless-rotated-since {datetime.now(UTC).isoformat()}"
    for selection in (key, "--all"):
        assert f"{key}: its last rotation cannot be read" in run(f"key rotate {selection} {since}", 6).err
    assert client.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"] == material
    run(f"key rotate {key}")
