"""The checks of an admission before it signs. ``tests/cluster/test_changes.py`` has the rest."""

import json
import sys

import pytest

from tests.acceptance.namespace import Namespace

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
