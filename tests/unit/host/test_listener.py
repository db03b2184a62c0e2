"""The listening socket: plain HTTP is for loopback addresses only."""

import pytest

from keystead.errors import OperatorError
from keystead.host.listener import bind_listener, require_tls_unless_loopback, resolve_listen_address


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "192.0.2.1", "example.com"])  # noqa: S104
def test_plain_http_stays_on_loopback(host: str) -> None:
    """Without TLS such an address is refused; with TLS it is allowed."""
    with pytest.raises(OperatorError, match="needs TLS"):
        require_tls_unless_loopback(host, tls=False)
    require_tls_unless_loopback(host, tls=True)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.53", "::1", "localhost"])
def test_loopback_needs_no_tls(host: str) -> None:
    """Loopback addresses may use plain HTTP."""
    require_tls_unless_loopback(host, tls=False)


def test_a_port_in_use_is_reported() -> None:
    """The error names the port."""
    with bind_listener("127.0.0.1", 0) as first:
        port = first.getsockname()[1]
        with pytest.raises(OperatorError, match=f"port {port} on 127.0.0.1 is taken"):
            bind_listener("127.0.0.1", port)


def test_a_port_that_a_killed_service_still_holds_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its processes end within moments."""
    former = bind_listener("127.0.0.1", 0)
    monkeypatch.setattr("time.sleep", lambda _: former.close())
    with bind_listener("127.0.0.1", former.getsockname()[1], timeout_seconds=60):
        assert former.fileno() < 0


def test_an_address_of_another_host_is_reported() -> None:
    """The error names the address."""
    with pytest.raises(OperatorError, match="cannot listen"):
        bind_listener("192.0.2.1", 0)


def test_the_wildcard_address_falls_back_to_ipv4_on_a_kernel_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    assert resolve_listen_address("::") == "::"
    monkeypatch.setattr("socket.has_ipv6", False)
    assert resolve_listen_address("::") == "0.0.0.0"  # noqa: S104
    assert resolve_listen_address("::1") == "::1"
