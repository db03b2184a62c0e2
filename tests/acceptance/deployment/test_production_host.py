"""Hosts in production: those of ``keystead init`` serve clients, and those of ``keystead join`` replace them."""

import json
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from botocore.exceptions import ClientError

from keystead.client.client_model import write_model
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, OBJECT_STORE_KEY_FILE
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import Service, run_keystead_command, running_keystead
from tests.backup_files import write_unencrypted_file
from tests.forking.programs import allow_forked_services
from tests.postgresql import running_server
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
_DESCRIBE_DOMAIN_STATEMENT = {"Effect": "Allow", "Action": ["*", "keystead:DescribeDomain"], "Resource": "*"}


@pytest.fixture
def database() -> Iterator[str]:
    """Return the URL of an empty database."""
    with running_server() as server:
        yield server.format_url()


@pytest.fixture
def hosts() -> Iterator[list[ProductionHost]]:
    """Return two hosts without files."""
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        made = [ProductionHost(Path(folder) / name) for name in "ab"]
        for host in made:
            stack.callback(host.kill)
        yield made


def test_a_new_host_serves_clients(hosts: list[ProductionHost], database: str) -> None:
    """The domain has the modules and the link of the host, and the keys are in PostgreSQL."""
    first, second = hosts
    keys = [str(first.root / name) for name in ("ada", "ben", "cy")]
    options = [*(part for key in keys for part in ("--operator-key", key)), "--name", "host-a", "--database", database]
    report = first.provision("init", *options, "--modules", "3")
    assert report["operator_keys"] == keys
    refused = run_keystead_command("init", *options, "--root", str(second.root))
    assert "the keys of another Keystead installation" in refused.stderr
    assert not (second.state / INSTALL_STAGING_DIRECTORY).exists()
    first.start()
    client = first.create_client(report)
    key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    assert client.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"
    shown = run_keystead_command("domain", "show", "--data", report["data"]).stdout
    assert all(f"host-a-module-{number} " in shown for number in (1, 2, 3))
    assert "host-a  may link" in shown
    assert "(--constitutional): 2 of (ada, ben, cy)" in " ".join(shown.split())
    password = first.root / "new password"
    password.write_text("new")
    assert run_json_command("host", "password", str(password), "--root", str(first.root))["roles"] == [
        "authentication",
        "coordinator",
        "cryptography",
    ]
    assert {path.read_text() for path in first.state.rglob("pgpass")} == {"*:*:*:*:new\n"}
    passwords = {str(path.relative_to(first.state)) for path in first.state.rglob("pgpass")}
    assert passwords == {"authentication/pgpass", "coordinator/pgpass", "cryptography/pgpass"}


@pytest.mark.real_processes
def test_a_backup_is_restored_in_production_and_elsewhere(hosts: list[ProductionHost], tmp_path: Path) -> None:
    """It has no access key of the root user in clear, whose old one opens what was encrypted before the loss."""
    lost, new = hosts
    key, backup = str(lost.root / "operator_key"), str(tmp_path / "keystead.backup")
    assert run_keystead_command("restore", backup, "--data", str(lost.state / INSTALL_STAGING_DIRECTORY)).returncode
    refusal = run_keystead_command("init", "--operator-key", key, "--root", str(lost.root)).stderr
    subprocess.run(shlex.split(refusal.partition("To set up an empty host instead, run: ")[2]), check=True)
    report = lost.provision("init", "--operator-key", key)
    lost.start()
    client = lost.create_client(report)
    kept = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=kept, Plaintext=b"kept")["CiphertextBlob"]
    assert run_json_command("take-over", "--data", str(lost.state)) == {"taken_over": [], "changed": False}
    write_unencrypted_file(lost.state, Path(backup), root_slots=True)
    lost.kill()

    assert run_keystead_command("restore", "missing", "--data", str(new.state / INSTALL_STAGING_DIRECTORY)).returncode
    run_json_command("restore", backup, "--data", str(new.state / INSTALL_STAGING_DIRECTORY))
    assert not (new.state / "restore-unfinished").exists()
    assert new.provision("init", "--operator-key", key)["access_key_id"] is None
    with allow_forked_services():
        new.start()
    assert retry_until_success(lambda: new.create_client(report).decrypt(CiphertextBlob=sealed))["Plaintext"] == b"kept"
    assert run_json_command("take-over", "--yes", "--data", str(new.state))["taken_over"] == [report["region"]]

    run_json_command("restore", backup, "--data", str(tmp_path / "restored"))
    with allow_forked_services(), running_keystead(tmp_path / "restored") as service:
        service.environment |= {
            "AWS_ACCESS_KEY_ID": report["access_key_id"],
            "AWS_SECRET_ACCESS_KEY": report["secret_access_key"],
        }
        assert service.create_client().decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"


@pytest.mark.real_processes
def test_a_new_host_archives_its_audit_trails(hosts: list[ProductionHost], database: str) -> None:
    """With keys and configuration for the archiver and the modules, and nothing to do by hand."""
    (host, _), archive = hosts, hosts[0].root / "archive"
    archive.mkdir()
    key = ("--operator-key", str(host.root / "operator_key"))
    report = host.provision("init", *key, "--database", database, "--audit-archive", str(archive))
    host.start()
    retry_until_success(host.create_client(report).create_key)
    host.kill()
    host.start(days=1)  # what was recorded before is old enough
    retry_until_success(lambda: next(archive.glob("*/*.log.gz")).stat())
    # The other module may still be starting, and signs its records from before the crash only then.
    verifying = ("audit", "verify", "--data", report["data"], "--archive", str(archive))
    retry_until_success(lambda: run_json_command(*verifying))


@pytest.mark.xdist_group("storage")
@pytest.mark.soak  # the other tests join a host, and test_storage_service.py stores objects
def test_hosts_with_a_storage_service_serve_the_same_objects(
    hosts: list[ProductionHost], database: str, storage: Service
) -> None:
    """It has an operator's key, the database and the object store from the start, also on a host that joins."""
    first, second = hosts
    ports, access = (
        storage.data / OBJECT_STORE_DIRECTORY / name for name in ("ports.json", OBJECT_STORE_KEY_FILE.name)
    )
    behind = f"http://127.0.0.1:{json.loads(ports.read_text())[0]}"
    store = ("--object-store", behind, "--object-store-credentials", str(access))
    key = str(first.root / "operator_key")
    report = first.provision("init", "--operator-key", key, "--name", "host-a", "--database", database, *store)
    first.start()
    client = first.create_client(report, "s3")
    retry_until_success(lambda: client.create_bucket(Bucket="on-two-hosts"))
    retry_until_success(
        lambda: client.put_object(Bucket="on-two-hosts", Key="kept", Body=b"content")
    )  # it needs the modules too
    invitation = str(first.root / "invitation.json")
    run_json_command("host", "invite", invitation, "--root", str(first.root), "--address", first.address)
    joined = second.provision("join", invitation, "--name", "host-b", "--address", second.address, *store)
    second.start()
    run_twice(run_keystead_command, "host accept", joined["application"], "--root", first.root)
    request = ("domain", "request", "--data", str(first.state), "--yes", "--sign-with", key)
    assert run_keystead_command(*request, "add-host", joined["application"]).returncode == 0
    other = second.create_client(report, "s3")
    assert retry_until_success(lambda: other.get_object(Bucket="on-two-hosts", Key="kept"))["Body"].read() == b"content"
    shown = run_keystead_command("domain", "show", "--data", report["data"]).stdout
    assert "host-b-storage  may serve" in shown


def revoke_session_from_another_host(first: ProductionHost, second: ProductionHost, report: dict[str, Any]) -> None:
    """Take a role at the second host, and have the first one delete the access key that it was taken with."""

    def credentials(made: dict[str, str]) -> dict[str, Any]:
        own = {"access_key_id": made["AccessKeyId"], "secret_access_key": made["SecretAccessKey"]}
        return report | own | {"session_token": made.get("SessionToken")}

    iam = first.create_client(report, "iam")
    user = iam.create_user(UserName="ada")["User"]["Arn"]
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": user}, "Action": "sts:AssumeRole"}}
    role = iam.create_role(RoleName="app", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
    key = iam.create_access_key(UserName="ada")["AccessKey"]
    sts = second.create_client(credentials(key), "sts")
    taken = retry_until_success(lambda: sts.assume_role(RoleArn=role, RoleSessionName="ada"))
    session = second.create_client(credentials(taken["Credentials"]))

    def require_refusal(code: str) -> None:
        with pytest.raises(ClientError) as refused:
            session.list_keys()
        assert refused.value.response["Error"]["Code"] == code

    require_refusal("AccessDeniedException")  # it is known, and its role may do nothing
    iam.delete_access_key(UserName="ada", AccessKeyId=key["AccessKeyId"])
    retry_until_success(lambda: require_refusal("UnrecognizedClientException"))


@pytest.mark.real_processes
def test_a_joined_host_continues_when_the_first_one_is_lost(  # noqa: PLR0915 - setting up two hosts takes long
    hosts: list[ProductionHost], database: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has the domain keys in each of its modules, the users and the keys, and its coordinator leads.

    Accounts look up what happened on both hosts, and are told that the events of the lost one are missing.
    """
    write_model(tmp_path)
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    first, second = hosts
    key = str(first.root / "operator_key")
    named = ("--name", "host-a", "--address", first.address)
    optional = ("--events", "--identity")
    report = first.provision("init", "--operator-key", key, *named, "--database", database, *optional)
    first.start()
    client = first.create_client(report)
    kept = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=kept, Plaintext=b"kept")["CiphertextBlob"]

    invitation = str(first.root / "invitation.json")
    run_json_command("host", "invite", invitation, "--root", str(first.root))
    two = ("--modules", "2")
    joined = second.provision("join", invitation, "--name", "host-b", "--address", second.address, *optional, *two)
    with allow_forked_services():
        second.start()
    request = ("domain", "request", "--data", str(first.state), "--yes", "--sign-with", key)
    compared = ("--fingerprint", joined["host_fingerprint"])
    assert run_keystead_command(*request, *compared, "add-host", joined["application"]).returncode == 0

    other = second.create_client(report)
    assert retry_until_success(lambda: other.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"kept"
    members = json.loads(run_keystead_command("domain", "status", "--data", str(first.state), "--json").stdout)[
        "modules"
    ]
    assert len(members) == 4
    retry_until_success(
        (second.root / "run" / "authentication" / "socket").stat
    )  # it has the key of the users' register
    revoke_session_from_another_host(first, second, report)
    auditor = second.create_client(report, "keystead")

    def looked_up(away: int = 0) -> list[str]:
        """Return the names of the key's events, if so many modules are away."""
        wanted = [{"AttributeKey": "ResourceName", "AttributeValue": kept}]
        found = auditor.lookup_events(LookupAttributes=wanted)
        assert len(found["ModulesAway"]) == away
        return [event["EventName"] for event in found["Events"]]

    def described(host_a: str, reachable: int) -> None:
        """Fail unless the domain's description has the first host in this state, and so many modules answer."""
        domain = auditor.describe_domain()
        assert {host["Name"]: host["Status"] for host in domain["Hosts"]} == {"host-a": host_a, "host-b": "SERVING"}
        assert sum(member["IsReachable"] for member in domain["Members"]) == reachable

    # If a module answers late, another one gets the request too, and both record it.
    assert list(dict.fromkeys(retry_until_success(looked_up))) == ["Decrypt", "Encrypt", "CreateKey"]
    (tmp_path / "account.json").write_text(json.dumps({"Statement": _DESCRIBE_DOMAIN_STATEMENT}))
    run_json_command("principal", "put", "root", "--policy", str(tmp_path / "account.json"), "--data", str(first.state))
    retry_until_success(lambda: described("SERVING", 4))
    first.kill()
    retry_until_success(lambda: described("UNREACHABLE", 2))
    assert (
        retry_until_success(second.create_client(report, "sts").get_caller_identity)["Account"] == report["account_id"]
    )
    assert retry_until_success(lambda: other.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"kept"
    assert set(retry_until_success(lambda: looked_up(away=2))) == {"Decrypt"}
    assert retry_until_success(other.create_key)["KeyMetadata"]["Enabled"]
    status = ("domain", "status", "--data", str(second.state), "--json")
    shown = retry_until_success(
        lambda: json.loads(run_keystead_command(*status).stdout)
    )  # from the coordinator that leads now
    assert (shown["version"], shown["waiting_for"]) == (2, ["host-a-module-1", "host-a-module-2"])
