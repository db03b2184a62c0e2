"""The checks of an admission before it signs. ``tests/cluster/test_changes.py`` has the rest."""

import json
import sys
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from keystead.admin.provision.pod_admission import command
from keystead.core.domain.change_request import APPROVED_REQUEST_CODEC, AddMember
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.primitives.digest import format_fingerprint
from tests.acceptance.namespace import Namespace
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.stored_domain import make_installation

pytestmark = pytest.mark.slow


def test_missing_secrets_are_created_once_and_a_stopped_pod_is_not_declared_lost(tmp_path):
    namespace = Namespace(tmp_path / "namespace", tmp_path, [sys.executable, "-m", "keystead"])
    replicas = {"keystead-module": 2, "keystead-kmip": 2}
    workloads = [{"metadata": {"name": name}, "spec": {"replicas": count}} for name, count in replicas.items()]
    namespace.put("statefulsets,deployments", "--output", {"items": workloads})
    namespace.put_secret("keystead-cryptography", {"pgpass": b"password", "tls.key": b"not for others"})
    namespace.add_pod("keystead-module-1", "module", "module-1")
    (tmp_path / "key").touch()

    def admit():
        result = namespace.run("host", "admit", "--key", "key", "--yes", "--timeout", 0, cwd=tmp_path)
        assert "these services are not running: module-2" in result.stderr
        return {path.suffix[1:]: json.loads(path.read_text())["data"] for path in namespace.directory.glob("secret.*")}

    secrets = admit()
    assert secrets.keys() >= {"keystead-kmip-link", "keystead-kmip-tls", "keystead-module-2-link"}
    assert secrets["keystead-kmip"].keys() == {"operator_key", "operator_key.pub", "pgpass"}
    assert admit() == secrets


def test_an_admission_prints_the_new_statement_fingerprint(monkeypatch, tmp_path, capsys):
    """The pod's own messages do not reach the operator."""
    domain = BoundedDomain(modules=1)
    make_installation(domain, tmp_path)
    confirmed, change = domain.state, AddMember(domain.make_host().member)
    approved = APPROVED_REQUEST_CODEC.decode(domain.make_approved_request(change))
    cluster = SimpleNamespace(find_pod=lambda role: SimpleNamespace(name="pod", role=role), run=lambda *_, **__: b"")
    monkeypatch.setattr(command, "open_mirror", lambda _: nullcontext(tmp_path))
    command._install_changes(cluster, confirmed, [change], SimpleNamespace(approve=lambda *_: approved), 0)  # noqa: SLF001 - the rest needs a cluster
    domain.change(change)
    assert format_fingerprint(compute_statement_fingerprint(domain.state)) in capsys.readouterr().err
