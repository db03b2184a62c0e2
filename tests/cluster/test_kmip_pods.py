"""The Kubernetes sections of docs/how-to/kmip.md, typed into a cluster."""

import pytest

from keystead.host.config.schema import KMIP_PORT
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import CREATE_CERTIFICATE_COMMAND, KmipClientFiles
from tests.cluster import operating
from tests.cluster.cluster import Cluster
from tests.cluster.control_plane import poll_until
from tests.cluster.operating import install, read_section_commands
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
SECTION = ("kmip.md", "On Kubernetes")
SERVICE_NAME = "keystead-kmip.kms.svc"


def test_a_kmip_client_creates_a_key_in_one_pod_and_gets_it_from_both(cluster: Cluster) -> None:
    install(cluster, pages.find_inline_code(*SECTION, "--kmip"), pages.find_inline_code(*SECTION, "--set"))
    check_both_pods(cluster)


def test_the_service_is_added_with_one_admission(cluster: Cluster) -> None:
    install(cluster)
    *_, enable, admit, wait = read_section_commands("Admit pods")
    cluster.type(pages.substitute(enable, {"identity": "kmip"}), f"{admit} --yes", wait)
    check_both_pods(cluster)


def test_an_installation_of_the_last_release_is_upgraded_and_gets_kmip_while_it_serves(cluster: Cluster) -> None:
    operating.install_last_release(cluster)
    operating.encrypt(cluster)
    write_objects = (
        "kubectl --namespace kms get configmap/keystead-configuration secret/keystead-cryptography --output json "
        "| keystead kmip add-to-kubernetes /dev/stdin --output kmip-objects"
    )
    *approving, enable = cluster.type(write_objects).splitlines()
    upgraded = f"image=REGISTRY/keystead:NEW {operating.DEFAULT_CPU_REQUESTS} --timeout 15m"
    cluster.type(pages.substitute(enable, {"kmip.enabled=true": upgraded}))
    cluster.type(operating.read_rolling_commands()[-1])  # finishes it, which encrypted backups need

    with operating.record_failures(cluster) as failed:
        cluster.type(*approving, enable)
    assert failed == []
    assert "already has" in cluster.attempt(write_objects).stderr
    check_both_pods(cluster)
    check_rsa_certificate_in_secret(cluster)
    operating.back_up_to_volume(cluster)
    operating.copy_backups(cluster)
    cluster.type("keystead restore --from backups --recovery-key recovery.key --data copy")
    for name, directory in (("kmip", "kmip"), ("keystead-kmip", "hosts/keystead-kmip")):
        cluster.type(f"cmp kmip-objects/{name}.pub copy/{directory}/operator_key.pub")


def check_rsa_certificate_in_secret(cluster: Cluster) -> None:
    patch = r"""--patch "{\"data\": {\"rsa.pem\": \"$(cat rsa.crt rsa.key | base64 --wrap 0)\"}}" """
    cluster.type(
        f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={SERVICE_NAME} -keyout rsa.key -out rsa.crt",
        f"{operating.NAMESPACED_KUBECTL} patch secret keystead-kmip {patch}",
        f"{operating.NAMESPACED_KUBECTL} rollout restart deployment/keystead-kmip",
        f"{operating.NAMESPACED_KUBECTL} rollout status deployment/keystead-kmip",
    )
    connect = (
        f"openssl s_client -connect {SERVICE_NAME}:{KMIP_PORT} -tls1_2 -cipher aRSA -cert nas.pem -key nas.key"
        " -CAfile rsa.crt -verify_return_error"
    )
    poll_until(lambda: cluster.attempt(connect).returncode == 0, "a handshake with the RSA certificate")


def check_both_pods(cluster: Cluster) -> None:
    cluster.type(CREATE_CERTIFICATE_COMMAND, *pages.read_commands(*SECTION))
    paths = [cluster.desk / name for name in ("nas.pem", "nas.key", "nas/ca.pem")]
    files = KmipClientFiles(SERVICE_NAME, KMIP_PORT, *paths, "", "")

    selecting = "--selector kubernetes.io/service-name=keystead-kmip"
    resolve = f"kubectl --namespace kms get endpointslices {selecting} --output 'jsonpath={{..addresses[0]}}'"
    poll_until(lambda: len(cluster.attempt(resolve).stdout.split()) == 2, "the addresses of both pods")
    first, second = cluster.type(resolve).split()
    with KmipClient(files, address=first) as creator, KmipClient(files, address=second) as reader:
        identifier = creator.store(kmip.make_create_item())
        key = creator.get(identifier)
        assert len(key) == 32
        assert reader.get(identifier) == key
