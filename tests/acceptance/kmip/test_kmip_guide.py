"""The commands of the KMIP guide work as printed."""

import pytest

from tests.acceptance.guides.transcripts import (
    read_declared_options,
    read_transcript_steps,
    run_in_one_shell,
    run_transcript,
)
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_probes import (
    is_rejected,
    locate_by_name,
)
from tests.acceptance.kmip_setup import add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("kmip")]
PAGE = "docs/how-to/kmip.md"


def test_the_guide_gives_ceph_a_named_key(kmip_service, tmp_path):
    assert read_declared_options(PAGE) == ("--kmip",), "as the fixture was started"
    (tmp_path / ".venv").symlink_to(REPOSITORY / ".venv")
    (tmp_path / "keystead-data").symlink_to(kmip_service.data)
    run_transcript(read_transcript_steps(PAGE), tmp_path)
    nas = add_client(kmip_service, "nas", tmp_path / "again", "--certificate", str(tmp_path / "nas.pem"))
    nas = nas._replace(certificate=tmp_path / "nas.pem", key=tmp_path / "nas.key")
    old, new = (
        nas._replace(certificate=tmp_path / name / "client.pem", key=tmp_path / name / "client.key")
        for name in ("ceph-1", "ceph-2")
    )
    with KmipClient(new) as ceph, KmipClient(nas) as other:
        assert locate_by_name(ceph, "photos") == [key_id := (tmp_path / "key-id").read_text().strip()]
        assert len(ceph.get(key_id)) == 32
        assert locate_by_name(other, "photos") == []
    wait_until(lambda: is_rejected(old))
    for client, problem in (("ceph", "already"), ("cpeh", "there is no KMIP client")):
        failed = run_in_one_shell([f"keystead kmip create-key {client} photos 2>&1 || true"], tmp_path)
        assert problem in " ".join(failed[0])
