"""Authenticates the link services (*links*) of other hosts by the operator keys that the domain lists.

After a domain change, new connections are checked against the new list, and connections with removed links are closed.
"""

import os
import ssl
from collections.abc import Iterable, Mapping
from typing import Final

from keystead.core.domain.state import DomainState, Operator, Permission
from keystead.errors import NotPermitted, PeerUnavailable
from keystead.primitives import operator_certificates
from keystead.primitives.memory_files import create_memory_file
from keystead.primitives.openssh import ED25519_KEY_TYPE, OperatorKey
from keystead.services.link.forwarding import TunnelEndpoint

MAX_INCOMING_CONNECTIONS_PER_HOST: Final = 256
"""Limit per remote link service. Counts only connections that the other side opened."""


class PeerHostAuthenticator:
    """Tracks the link services that are operators of the domain, and the open connections with them."""

    def __init__(self, key: OperatorKey, state: DomainState) -> None:
        """``key`` is the operator key of this link service."""
        self._key = key
        self._links: Mapping[bytes, Operator] = {}
        """The trusted link services, by raw Ed25519 public key."""
        self._connections: dict[TunnelEndpoint, tuple[Operator, bool]] = {}
        """Each connection's operator, and whether the other host opened it."""
        self._client_contexts: dict[str, ssl.SSLContext] = {}
        """TLS contexts for outgoing connections, by host name."""
        self.server_context = self._newest_server_context = self._create_context(ssl.PROTOCOL_TLS_SERVER, ())
        """The TLS context that the listener is created with. Its SNI callback switches connections to the newest."""
        self.server_context.sni_callback = self._switch_to_current_tls_context
        self.set_domain_state(state)

    def set_domain_state(self, state: DomainState, installing: DomainState | None = None) -> None:
        """Replace the set of trusted hosts with those listed in the current and the next domain state.

        ``installing`` is the next state, which is approved but not installed yet. A host that this state adds must
        already be trusted, or its security module could not be reached to install the state.
        """
        listed = [
            link
            for domain_state in (installing, state)
            if domain_state
            for link in domain_state.get_operators_with_permission(Permission.LINK).values()
        ]
        links = {link.public_key.ed25519: link for link in listed if link.public_key.kind == ED25519_KEY_TYPE}
        if links == self._links:
            return
        self._links = links
        self._newest_server_context = self._create_context(ssl.PROTOCOL_TLS_SERVER, links)
        self._client_contexts = {}
        for end, (operator, _) in list(self._connections.items()):
            if operator.public_key.ed25519 not in links:
                end.abort()

    def is_other_host_in_domain(self, host: str) -> bool:
        """Return whether ``host`` is the name of a trusted host other than this one."""
        own = self._key.public_key.ed25519
        return any(link.name == host for key, link in self._links.items() if key != own)

    def get_client_context(self, host: str) -> ssl.SSLContext:
        """Return the TLS context for connecting to a host; raises PeerUnavailable if the domain does not list it."""
        if host not in self._client_contexts:
            keys = [key for key, link in self._links.items() if link.name == host]
            if not keys:
                raise PeerUnavailable(
                    f"host {host} is not part of the domain, because no operator of that name has the 'link' "
                    "permission: check the name, or add the host to the domain"
                )
            self._client_contexts[host] = self._create_context(ssl.PROTOCOL_TLS_CLIENT, keys)
        return self._client_contexts[host]

    def authenticate_connection(self, end: TunnelEndpoint, host: str | None = None) -> str:
        """Authenticate a new connection and return the other host's name.

        The connection is closed later if the domain removes that host.

        ``host`` is the expected name, or None if the other host opened the connection. Raises NotPermitted if the other
        host has a different name, is not listed, or has opened too many connections.
        """
        tls: ssl.SSLObject | None = None if end.transport is None else end.transport.get_extra_info("ssl_object")
        certificate = None if tls is None else tls.getpeercert(binary_form=True)
        if certificate is None:
            raise NotPermitted("the connection has closed")
        operator = self._links.get(operator_certificates.read_certificate_key(certificate))
        if operator is None or host not in {None, operator.name}:
            raise NotPermitted("the peer is not a link service of this domain, or not the expected one")
        connection = operator, host is None
        if host is None and list(self._connections.values()).count(connection) >= MAX_INCOMING_CONNECTIONS_PER_HOST:
            raise NotPermitted(f"the link service of host {operator.name} has opened too many connections")
        self._connections[end] = connection
        end.on_closed = self._remove_connection
        return operator.name

    def close(self) -> None:
        """Close all connections."""
        for end in list(self._connections):
            end.abort()

    def _remove_connection(self, end: TunnelEndpoint) -> None:
        self._connections.pop(end, None)

    def _switch_to_current_tls_context(
        self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _: ssl.SSLContext
    ) -> None:
        """Make a new connection use the TLS context that trusts the current list of hosts.

        This is an SNI callback. OpenSSL calls it even if the client sends no server name.
        """
        connection.context = self._newest_server_context

    def _create_context(self, side: int, trusted: Iterable[bytes]) -> ssl.SSLContext:
        context = ssl.SSLContext(side)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False  # the peer's key is compared instead, which is stronger
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if side == ssl.PROTOCOL_TLS_SERVER:
            context.num_tickets = 0  # a resumed session would not be checked against the newest list
        anchors = b"".join(map(operator_certificates.create_trust_anchor, trusted))
        if anchors:
            context.load_verify_locations(cadata=anchors)
        # OpenSSL reads keys only from files, so use an anonymous in-memory file.
        with os.fdopen(create_memory_file("certificate"), "wb") as file:
            file.write(operator_certificates.create_certificate_with_key(self._key))
            file.flush()
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        return context
