"""The procedures for going back, lost changes, lost volumes and the recovery member, typed into a cluster."""

import json
import re
from base64 import b64decode
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from tests.acceptance.aging import StoppedDomain
from tests.cluster import operating
from tests.cluster.cluster import Cluster
from tests.cluster.operating import (
    BUCKET_PORT,
    DELETE_FIRST_FILES,
    PLAINTEXT,
    S3_COMMAND,
    decrypt,
    encrypt,
    list_image_tags,
)
from tests.hosts import pages
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]

KEYSTEAD = "keystead --namespace kms"
STATUS_COMMAND = f"{KEYSTEAD} status --check"
ENTER_OLD_CHECKOUT = ("export PYTHONPATH=$PWD/program", "mount --bind chart deploy/helm")
"""Each shell of the cluster has its own mounts."""
SMALL_CPU_REQUESTS = "--set modules.resources.requests.cpu=200m,cryptography.resources.requests.cpu=100m"
"""The nodes have no room for two installations with the chart's defaults."""


@pytest.fixture(autouse=True)
def _bucket(cluster: Cluster) -> Iterator[None]:
    with operating.running_bucket(cluster):
        yield


def read_commands(heading: str, page: str = pages.KUBERNETES) -> list[str]:
    commands = [line.replace("BUCKET", "kept") for line in pages.read_commands(page, heading)]
    return [re.sub(r"(host admit|confirm-clock).*", r"\g<0> --yes", pages.agree_to_finish(line)) for line in commands]


def install(cluster: Cluster, tag: str, *preparing: str) -> None:
    *creating, helm, _ = read_commands("Run Keystead on Kubernetes")
    helm = pages.substitute(helm, {"TAG": tag})
    cluster.type(*preparing, *creating, f"{helm} --set networkPolicy.upload.port={BUCKET_PORT}", DELETE_FIRST_FILES)
    encrypt(cluster)
    wait_for_passed_check(cluster, *preparing)


def wait_for_passed_check(cluster: Cluster, *preparing: str) -> None:
    retry_slowly(lambda: cluster.type(*preparing, operating.format_drill_command(cluster), STATUS_COMMAND))


def follow_procedure(cluster: Cluster, commands: list[str], *preparing: str) -> None:
    assert commands[-1] == STATUS_COMMAND
    cluster.type(*preparing, *(command for command in commands[:-1] if "backup drill" not in command))
    wait_for_passed_check(cluster, *preparing)
    assert decrypt(cluster) == PLAINTEXT


def test_the_last_release_returns_before_and_after_the_upgrade_is_finished(cluster: Cluster) -> None:
    operating.unpack_last_release(cluster)
    install(cluster, "LAST", *ENTER_OLD_CHECKOUT)
    drill, *restoring = read_commands("Restore the old version on Kubernetes", "upgrade.md")
    retry_slowly(lambda: cluster.type(*ENTER_OLD_CHECKOUT, drill))
    before = datetime.now(UTC).isoformat()

    begin, wait, *finishing = operating.read_rolling_commands()
    operating.check_upgrade(cluster)
    cluster.type(begin, wait)
    show_status, *going_back = pages.read_commands("upgrade.md", "Go back on Kubernetes")
    assert "the upgrade is not finished" in cluster.attempt(show_status).stdout
    cluster.type(*(line.replace("REVISION", "1") for line in going_back))
    assert set(list_image_tags(cluster).values()) == {"LAST"}
    assert decrypt(cluster) == PLAINTEXT

    operating.check_upgrade(cluster)
    cluster.type(begin, wait, *finishing)
    retry_slowly(lambda: cluster.type(drill))
    cluster.database.query("CREATE DATABASE restored")
    restoring = [line.replace("TIME", before).replace("REVISION", "1") for line in restoring]
    follow_procedure(cluster, restoring, *ENTER_OLD_CHECKOUT)
    assert set(list_image_tags(cluster).values()) == {"LAST"}


def test_lost_changes_a_lost_volume_and_lost_root_secrets_are_recovered(cluster: Cluster) -> None:
    install(cluster, "TAG")
    drill, _ = read_commands("Back up")
    database = cluster.database
    database.run("pg_dump", "--file=snapshot.sql", database.format_url("keystead"))
    snapshot = database.create_database()
    database.load(snapshot, database.directory / "snapshot.sql")
    encrypt(cluster)
    retry_slowly(lambda: cluster.type(drill))  # then the coordinator's journal has the new key too
    database.query("DROP DATABASE keystead WITH (FORCE)")
    database.query(f"ALTER DATABASE {snapshot} RENAME TO keystead")
    retry_slowly(lambda: cluster.type(f"({STATUS_COMMAND} || true) | grep 'gone back in time'"))
    follow_procedure(cluster, read_commands("Recover lost changes"))

    follow_procedure(cluster, read_commands("Replace a lost volume"))

    recover_without_root_secrets(cluster)


def lose_namespace_and_database(cluster: Cluster) -> None:
    save_values = pages.find_inline_code(pages.KUBERNETES, "Restore on Kubernetes", "helm get values")
    cluster.type(f"{KEYSTEAD} backup now", f"{save_values} > values.yaml", "kubectl delete namespace kms")
    cluster.database.reset_database("keystead")


def make_recovery_member(cluster: Cluster) -> None:
    (cluster.desk / "passphrase").write_text("six words that dice have chosen\n")
    cluster.type(*read_commands("Make a recovery member"))


def recover_without_root_secrets(cluster: Cluster) -> None:
    make_recovery_member(cluster)
    lose_namespace_and_database(cluster)
    type_restore(cluster, read_commands("Restore with a recovery member"))


def type_with_printed_options(cluster: Cluster, commands: list[str], *own_options: str) -> None:
    """Type the commands, and give Helm the options that the restore prints."""
    options = list(own_options)
    for command in commands:
        line = " ".join((command, *options)) if command.startswith("helm install") else command
        options += re.findall(r"--set \S+", cluster.type("exec 2>&1", line))


def type_restore(cluster: Cluster, commands: list[str]) -> None:
    type_with_printed_options(cluster, commands)
    follow_procedure(cluster, read_commands("Finish the restore"))


def list_backup_files(cluster: Cluster) -> set[str]:
    """Return a line for each file in the bucket, with its time, size and path."""
    return set(cluster.type(f"{S3_COMMAND} ls --recursive s3://kept").splitlines())


def test_a_medium_recovers_the_original_after_a_rehearsal_beside_it(cluster: Cluster) -> None:
    install(cluster, "TAG")
    make_recovery_member(cluster)
    back_up, drill = read_commands("Test the recovery member")
    assert "proved: all keys" in cluster.type(back_up, drill)
    assert "no drill has opened" not in cluster.type(f"{KEYSTEAD} status")
    earlier_files = list_backup_files(cluster)

    cluster.database.query("CREATE DATABASE rehearsal")
    *starting, decrypting, delete, shred, check = read_commands("Rehearse")
    type_with_printed_options(cluster, starting, SMALL_CPU_REQUESTS)
    answer = json.loads(retry_slowly(lambda: cluster.type(decrypting)))
    assert b64decode(answer["Plaintext"]).decode() == PLAINTEXT

    encrypt(cluster)  # with a key that the rehearsal lacks
    assert "when calling the Decrypt operation" in cluster.attempt(decrypting).stderr
    wait_for_passed_check(cluster)
    files = list_backup_files(cluster)
    assert files >= earlier_files
    subdirectories = {line.split("/")[1] for line in files}
    assert len(subdirectories) == 1

    cluster.type(delete, shred)
    cluster.database.query("DROP DATABASE rehearsal WITH (FORCE)")
    follow_procedure(cluster, [check])
    assert "proved: all keys" in cluster.type(back_up, drill)

    lose_namespace_and_database(cluster)
    commands = read_commands("Restore with a recovery member")
    type_restore(cluster, [f"{line} --yes" if "recovery finish" in line else line for line in commands])


def test_a_domain_of_ten_years_works_with_the_charts_defaults(cluster: Cluster) -> None:
    install(cluster, "TAG")
    cluster.type(
        f"{KEYSTEAD} domain request --sign-with operator_key change-parameters --retirement 1s",
        f"{KEYSTEAD} access grant app --job admin",
        "keystead access import app.profile",
        "keystead key create tenant --profile app",
        "keystead key allow tenant shred --profile app",
    )
    assert "5Gi" in cluster.type("kubectl --namespace kms get pvc/domain-keystead-coordinator-0 --output yaml")
    lose_namespace_and_database(cluster)
    unpack, *commands = read_commands("Restore with a recovery member")
    cluster.type(unpack)
    # Two modules need more changes to reach the size that six have.
    StoppedDomain(cluster.desk / "restored", str(cluster.desk / "operator_key")).age_ten_years(membership_changes=66)
    type_restore(cluster, [line for line in commands if not re.search(r"\brecover\b", line)])

    cluster.type(
        "keystead key shred tenant --yes --profile app",
        f"{KEYSTEAD} shred finish --key operator_key --yes",
        f"{KEYSTEAD} shred verify receipts/*.receipt",
    )
    drill, _ = read_commands("Back up")
    retry_slowly(lambda: cluster.type(drill))
    follow_procedure(cluster, read_commands("Replace a lost volume"))
    assert "OOMKilled" not in cluster.type("kubectl --namespace kms get pods --output json")
    recover_without_root_secrets(cluster)
