"""The Kubernetes section of docs/how-to/kmip.md, typed into a cluster."""

import pytest

from keystead.host.config.schema import KMIP_PORT
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import CREATE_CERTIFICATE_COMMAND, KmipClientFiles
from tests.cluster.cluster import Cluster
from tests.cluster.control_plane import poll_until
from tests.cluster.operating import install
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
SECTION = ("kmip.md", "On Kubernetes")
SERVICE_NAME = "keystead-kmip.kms.svc"


def test_a_kmip_client_creates_a_key_in_one_pod_and_gets_it_from_both(cluster: Cluster) -> None:
    install(cluster, pages.find_inline_code(*SECTION, "--kmip"), pages.find_inline_code(*SECTION, "--set"))
    cluster.type(CREATE_CERTIFICATE_COMMAND, *pages.read_commands(*SECTION))
    paths = [cluster.desk / name for name in ("nas.pem", "nas.key", "ca.pem")]
    files = KmipClientFiles(SERVICE_NAME, KMIP_PORT, *paths, "", "")

    # Only the operator's shell resolves the cluster's names.
    resolve = f"grep {SERVICE_NAME} /etc/hosts | cut -d ' ' -f 1"
    poll_until(lambda: len(cluster.attempt(resolve).stdout.split()) == 2, "the addresses of both pods")
    first, second = cluster.type(resolve).split()
    with KmipClient(files, address=first) as creator, KmipClient(files, address=second) as reader:
        identifier = creator.store(kmip.make_create_item())
        key = creator.get(identifier)
        assert len(key) == 32
        assert reader.get(identifier) == key
