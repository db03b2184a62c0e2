"""The module's blocking connection to its device service."""

import socket
from pathlib import Path

import pytest

from keystead.core.protocols import device
from keystead.errors import DeviceUnavailable, PeerUnavailable
from keystead.transport.clients import device_client
from keystead.transport.clients.device_client import DeviceClient
from tests.simulators.devices import add_length_prefix, serve_responses

REQUEST = device.ListRootSecretsRequest()
RESPONSE = device.RESPONSE_CODEC.encode(device.ListRootSecretsResponse((1,)))


def test_the_client_reconnects_after_a_lost_connection(tmp_path: Path) -> None:
    """Whoever opened a key learns that it is closed."""
    client = DeviceClient(f"unix:{tmp_path}/socket")
    with serve_responses(tmp_path / "socket", [add_length_prefix(RESPONSE), None], [add_length_prefix(RESPONSE)]):
        assert client.call(REQUEST) == device.ListRootSecretsResponse((1,))
        with pytest.raises(PeerUnavailable, match="closed"):
            client.call(REQUEST)
        assert client.disconnect_count == 1
        assert client.call(REQUEST) == device.ListRootSecretsResponse((1,))
        client.close()


@pytest.mark.parametrize(
    "sent", [add_length_prefix(b"nonsense"), add_length_prefix(RESPONSE + b"\0"), add_length_prefix(RESPONSE)[:-1]]
)
def test_an_invalid_response_ends_the_connection(tmp_path: Path, sent: bytes) -> None:
    """Nothing that follows is taken for an answer."""
    client = DeviceClient(f"unix:{tmp_path}/socket")
    with serve_responses(tmp_path / "socket", [sent]), pytest.raises(PeerUnavailable):
        client.call(REQUEST)
    assert client.disconnect_count == 1


def test_a_call_without_a_response_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A late answer is not taken for that to the next request."""
    monkeypatch.setattr(device_client, "DEVICE_TIMEOUT_SECONDS", 0.01)
    client = DeviceClient(f"unix:{tmp_path}/socket")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "socket"))
        listener.listen()
        with pytest.raises(DeviceUnavailable, match="in time"):
            client.call(REQUEST)
    assert client.disconnect_count == 1


def test_a_missing_service_is_not_reported_as_a_lost_connection(tmp_path: Path) -> None:
    """There was no connection."""
    client = DeviceClient(f"unix:{tmp_path}/socket")
    with pytest.raises(DeviceUnavailable, match="no device service listens"):
        client.call(REQUEST)
    assert client.disconnect_count == 0
