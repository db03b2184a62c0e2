"""An operator restores a namespace with the commands that the program prints."""

import re

import pytest

from tests.cluster import operating
from tests.cluster.control_plane import poll_until
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
KEYSTEAD = "keystead --namespace kms"
RESTORE = (
    f"{KEYSTEAD} restore --from s3://kept/backups --s3-settings s3.toml --recovery-key recovery.key"
    " --adopt-database 'postgresql://keystead@db.example/keystead?sslmode=verify-full&sslrootcert=database.crt'"
    " --old-modules-are-gone --database-password-file password | kubectl apply --server-side --filename -"
)


def test_the_advice_restores_a_backup_that_lacks_a_module(cluster):
    with operating.running_bucket(cluster):
        *preparing, helm, delete = pages.read_commands(pages.KUBERNETES, "Run Keystead on Kubernetes")
        helm = f"{helm.replace('BUCKET', 'kept')} --set networkPolicy.upload.port={operating.BUCKET_PORT}"
        cluster.type(*preparing, helm, delete, operating.read_section_commands("Remove")[0])
        operating.encrypt(cluster)
        lose_volume = operating.read_section_commands("Admit pods")[0]
        cluster.type(lose_volume)
        assert cluster.attempt(f"{KEYSTEAD} backup now").returncode == 6, "the backup lacks the module"
        assert re.search(r"modules +\d, 1 of them live", wait_for_status(cluster, "is not admitted"))
        cluster.type("kubectl delete namespace kms")

        restored = cluster.attempt(RESTORE)
        assert restored.returncode == 0, restored.stderr
        secret, install, admit, drill, check = restored.stderr.partition("and run:\n")[2].splitlines()
        cluster.type(secret, install, pages.substitute(admit, {"FILE": "operator_key --yes"}))
        cluster.type(f"{KEYSTEAD} backup setup")  # which status advises as long as the last backup lacks the module
        cluster.type(delete)
        poll_until(lambda: cluster.attempt(drill, check).returncode == 0, "a passing check")
        assert operating.decrypt(cluster) == operating.PLAINTEXT


def wait_for_status(cluster, text):
    outputs = []

    def has_text():
        outputs.append(cluster.attempt(f"{KEYSTEAD} status 2>&1").stdout)
        return text in outputs[-1]

    poll_until(has_text, f"a status with {text}")
    return outputs[-1]
