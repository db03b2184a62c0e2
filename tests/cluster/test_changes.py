"""An installation loses volumes, gains pods and services, and gets new credentials for its database."""

import json
import re
import shutil
from base64 import b64encode
from contextlib import contextmanager

import pytest
from cryptography import x509

from tests.certificates import create_localhost_certificate
from tests.cluster import operating
from tests.cluster.cluster import Cluster
from tests.cluster.control_plane import poll_until
from tests.cluster.operating import NAMESPACED_KUBECTL, PLAINTEXT, read_section_commands
from tests.hosts import pages
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(1_200)]
KEYSTEAD = "keystead --namespace kms"
LOSE_MODULE, ADMIT, ADD_IDENTITY, _, WAIT = read_section_commands("Admit pods")
CREATE_DATABASE_SECRETS = (
    f"{NAMESPACED_KUBECTL} create secret generic db-app --from-file password",
    f"{NAMESPACED_KUBECTL} create secret generic db-ca --from-file ca.crt=database.crt",
)


def apply_template(cluster: Cluster, values: str = "modules.count=2") -> None:
    """Apply the chart as Argo CD does."""
    cluster.type(
        "helm template keystead deploy/helm/keystead --namespace kms --set image=REGISTRY/keystead:TAG "
        f"--set database.passwordSecret=db-app,database.authoritySecret=db-ca,{values} "
        f"| {NAMESPACED_KUBECTL} apply --server-side --filename -"
    )


def install_from_template(cluster: Cluster) -> None:
    """Install without a copy of the password."""
    cluster.type(operating.PLAIN_INIT, *operating.APPLY_OBJECTS, *CREATE_DATABASE_SECRETS)
    apply_template(cluster)
    cluster.type(WAIT)
    operating.encrypt(cluster)


def lose_volume(cluster: Cluster, pod: str) -> None:
    cluster.type(
        LOSE_MODULE.replace("module-1", pod).replace("state-keystead-coordinator", "domain-keystead-coordinator")
    )


def admit(cluster: Cluster) -> str:
    """Return the changes, once all pods are ready."""
    changes = json.loads(cluster.type(f"{ADMIT} --yes --json"))["changes"]
    cluster.type(WAIT)
    return "\n".join(changes)


def run_in_authentication_pod(cluster: Cluster, number: int, command: str) -> str:
    return cluster.type(f"{NAMESPACED_KUBECTL} exec keystead-authentication-{number} -c authentication -- {command}")


def list_restarted_containers(cluster: Cluster) -> list[tuple[str, str]]:
    return [
        (name, container["name"])
        for name, pod in cluster.nodes.get_running_pods().items()
        for container in pod["status"]["initContainerStatuses"] + pod["status"]["containerStatuses"]
        if container["restartCount"]
    ]


def test_every_volume_is_lost_and_replaced_while_keys_are_used(cluster: Cluster) -> None:
    install_from_template(cluster)
    assert list_restarted_containers(cluster) == []
    replace_every_volume(cluster)


def replace_every_volume(cluster: Cluster) -> None:
    run_in_authentication_pod(cluster, 0, "keystead principal put user/ada")
    with operating.record_failures(cluster) as failed:
        lose_volume(cluster, "module-1")
        lose_volume(cluster, "authentication-0")
        assert "you did not confirm" in cluster.attempt(ADMIT).stderr
        changes = admit(cluster)
        assert "the former module-1 lost" in changes

        lose_volume(cluster, "coordinator-0")
        assert admit(cluster) == ""

        lose_volume(cluster, "module-2")
        lose_volume(cluster, "authentication-1")
        submit_change_that_waits(cluster)
        changes += admit(cluster)
    assert "cancel the pending change" in changes
    assert "remove authentication," in changes
    assert failed == []
    assert "user/ada" in run_in_authentication_pod(cluster, 1, "keystead principal list")
    assert operating.decrypt(cluster) == PLAINTEXT
    operating.encrypt(cluster)


def submit_change_that_waits(cluster: Cluster) -> None:
    cluster.type(
        f"{KEYSTEAD} domain request --sign-with operator_key add-domain-key &> request.log &",
        "request=$!",
        f"until grep --quiet -i 'installing version' <({KEYSTEAD} domain status); do kill -0 $request; done",
        "kill $request",
    )


def test_modules_are_added_and_removed_by_a_quorum_of_two(cluster: Cluster) -> None:
    install_from_template(cluster)
    request = f"{KEYSTEAD} domain request --sign-with operator_key"
    cluster.type(
        "ssh-keygen -q -t ed25519 -N '' -f ben",
        f"{request} add-operator ben ben.pub --permission govern",
        f"{request} --sign-with ben change-rules --constitutional '2 of (ben, operator)'",
    )
    with operating.record_failures(cluster) as failed:
        for count, change in ((3, "admit the module module-3"), (2, "the former module-3 lost")):
            apply_template(cluster, f"modules.count={count}")
            waiting = cluster.attempt(f"{ADMIT} --yes --json")
            assert change in waiting.stdout, waiting.stderr
            file = json.loads(waiting.stdout)["request"]
            cluster.type(
                f"keystead operator sign {file} --key ben --yes", f"{ADMIT} --yes --signature {file}.sig", WAIT
            )
            assert ("module-3" in cluster.type(f"{KEYSTEAD} domain status")) == (count == 3)
    assert failed == []


def test_the_last_release_is_upgraded_and_gains_every_service(cluster: Cluster) -> None:
    operating.install_last_release(cluster)
    operating.encrypt(cluster)
    (use_secrets,) = read_section_commands("Change settings")
    (archive,) = read_section_commands("Archive the audit trails")
    further = (
        "image=REGISTRY/keystead:NEW,events.enabled=true,fetcher.enabled=true,fetcher.hosts={login.example}",
        f"networkPolicy.archive.port={operating.BUCKET_PORT}",
        use_secrets.split()[-1],
    )
    with operating.running_bucket(cluster), operating.record_failures(cluster) as failed:
        cluster.type(
            *CREATE_DATABASE_SECRETS,
            f"{NAMESPACED_KUBECTL} create secret generic bucket --from-env-file bucket.env",
            f"{pages.substitute(archive, {'BUCKET/PREFIX': 'kept/trails'})} --set '{','.join(further)}'",
            WAIT,
            use_secrets,
            ADD_IDENTITY,
        )
        options = (*ADMIT.partition("host admit")[2].split(), "--yes")
        admitted, _ = run_twice(lambda *words: cluster.attempt(" ".join([KEYSTEAD, *words])), "host admit", *options)
        assert "admit the key of identity" in "\n".join(admitted["changes"])
        cluster.type(WAIT)
        rotate_database_credentials(cluster)
        for number in range(2):
            run_in_authentication_pod(cluster, number, f"keystead principal put user/after-{number}")
        check_added_services(cluster)
        assert list_restarted_containers(cluster) == []
    assert failed == []


def check_added_services(cluster: Cluster) -> None:
    assert "after-0" in operating.run_as_client(
        cluster,
        rf"{NAMESPACED_KUBECTL} get secret keystead-identity-tls -o 'jsonpath={{.data.ca\.crt}}' | base64 -d > ca.crt",
        "aws iam list-users --endpoint-url https://keystead-identity.kms.svc:7690 --ca-bundle ca.crt "
        "--query Users[].UserName --output text",
    )
    assert "CreateKey" in operating.run_as_client(
        cluster,
        "keystead client-model",
        "aws keystead lookup-events --endpoint-url $AWS_ENDPOINT_URL_KMS --query Events[].EventName --output json "
        "--lookup-attributes AttributeKey=EventName,AttributeValue=CreateKey | xargs",
    )
    audit = "env $(cat bucket.env) keystead audit {} --archive s3://kept/trails --json"
    for event in ("CreateKey", "user/after-0", "user/after-1"):
        poll_until(lambda event=event: event in cluster.attempt(audit.format("show")).stdout, f"{event} in the archive")
    assert cluster.attempt(audit.format("verify")).returncode == 6  # intact, but no domain is named


def rotate_database_credentials(cluster: Cluster) -> None:
    """Change the password and the authority before their Secrets, and then close the old connections."""
    database = cluster.database
    certificate, key = create_localhost_certificate(cluster.desk, x509.DNSName("db.example"))
    for file in (certificate, key):
        shutil.copyfile(file, database.directory / file.name)
    database.query("ALTER USER keystead PASSWORD 'changed'; SELECT pg_reload_conf()")
    for secret, name, content in (("db-ca", "ca.crt", certificate.read_bytes()), ("db-app", "password", b"changed")):
        patch = json.dumps({"data": {name: b64encode(content).decode()}})
        cluster.type(f"{NAMESPACED_KUBECTL} patch secret {secret} --patch '{patch}'")
    for name, pod in cluster.nodes.get_running_pods().items():
        if "db-app" in json.dumps(pod):
            read = f"{NAMESPACED_KUBECTL} exec {name} -- python -c \"print(*open('/etc/keystead-database/password'))\""
            poll_until(lambda read=read: cluster.type(read) == "changed", f"the new password in {name}")
    database.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'keystead'")


def test_an_upgrade_repairs_volumes_that_the_last_release_has_lost(cluster: Cluster) -> None:
    operating.install_last_release(cluster)
    operating.encrypt(cluster)
    lose_volume(cluster, "module-2")
    lose_volume(cluster, "authentication-1")
    cluster.type(pages.substitute(ADD_IDENTITY, {"identity.enabled=true": "image=REGISTRY/keystead:NEW"}))
    assert "remove authentication-1," in admit(cluster)
    lose_volume(cluster, "authentication-0")
    assert "remove authentication," in admit(cluster)
    assert operating.decrypt(cluster) == PLAINTEXT


def test_lost_changes_are_recovered_and_a_shredded_key_gets_a_receipt(cluster: Cluster) -> None:
    install_from_template(cluster)
    cluster.type(operating.read_section_commands("Run Keystead on Kubernetes")[-1])
    cluster.type(f"{KEYSTEAD} access grant app --job admin", "keystead access import app.profile")
    lose_new_key(cluster)
    recover = f"{KEYSTEAD} repository recover"
    poll_until(lambda: recover in cluster.attempt(f"{KEYSTEAD} status").stdout, "the report of the loss")
    (delete_copy,) = re.findall("kubectl .* exec .*", cluster.type(f"{recover} --yes 2>&1"))
    cluster.type(delete_copy)
    assert operating.decrypt(cluster) == PLAINTEXT

    request = f"{KEYSTEAD} domain request --sign-with operator_key"
    shredded = cluster.type(
        f"{request} change-parameters --retirement 1s",
        "keystead key create tenant --profile app",
        "keystead key allow tenant shred --profile app",
        "keystead key shred tenant --yes --profile app 2>&1",
        f"{KEYSTEAD} rotation begin --key operator_key",
        f"{KEYSTEAD} rotation status --follow",
        f"{KEYSTEAD} rotation waive-backup --key operator_key",
    )
    (key,) = re.findall(r"known only as \S+/([\w-]+)", shredded)
    status = f"{KEYSTEAD} rotation status"
    (drop,) = poll_until(lambda: re.findall(r"drop-domain-key \w+", cluster.attempt(status).stdout), "the retirement")
    cluster.type(f"{request} {drop}", f"{KEYSTEAD} shred receipt {key}", f"{KEYSTEAD} shred verify {key}.receipt")
    assert operating.decrypt(cluster) == PLAINTEXT

    (restart,) = re.findall("kubectl .* restart .*", cluster.type(f"{KEYSTEAD} repository accept-loss --yes 2>&1"))
    cluster.type(restart)
    operating.encrypt(cluster)


def lose_new_key(cluster: Cluster) -> None:
    """Take the database back to before the key of the file ``sealed``, as a failover to a lagging standby does."""
    database = cluster.database
    earlier = database.directory / "earlier"
    with pause_database(cluster):
        cluster.type(f"cp --archive {database.data} {earlier}")
    poll_until(lambda: cluster.attempt("keystead key list --profile app").returncode == 0, "the front ends")
    operating.encrypt(cluster)
    cluster.type(f"{KEYSTEAD} status")
    with pause_database(cluster):
        cluster.type(f"rm --recursive {database.data}", f"mv {earlier} {database.data}")


@contextmanager
def pause_database(cluster: Cluster):
    settings = re.findall(r'"-c" "(.*?)"', (cluster.database.data / "postmaster.opts").read_text())
    cluster.database.stop("fast")
    yield
    cluster.database.start(*settings)
