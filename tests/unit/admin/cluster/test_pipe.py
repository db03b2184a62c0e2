"""Messages between an operator's computer and a pod."""

from io import BytesIO

import pytest

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pipe import Pipe, PipeClosedError
from keystead.errors import UnreachableError


def test_a_message_over_the_limit_is_refused_with_its_size():
    stream = BytesIO()
    pipe = Pipe(stream, stream)
    pipe.send(bytes(8))
    pipe.send(bytes(9))
    stream.seek(0)
    assert pipe.receive(bytes, 10) == bytes(8)
    with pytest.raises(PipeClosedError, match="11 bytes, but the limit is 10"):
        pipe.receive(bytes, 10)


def test_a_call_to_a_silent_pod_fails(monkeypatch):
    monkeypatch.setattr(Cluster, "_build_command", lambda *_: ["sleep", "30"])
    with (
        pytest.raises(UnreachableError, match="the command in keystead-module-1 failed: it did not answer in time"),
        Cluster("keystead").connect("keystead-module-1", "module") as pipe,
    ):
        pipe.call("request", str, timeout_seconds=0)
