"""Connections between processes, and clients of the services. All protocol decisions are made in ``core``.

``unix`` and ``acceptor`` provide message channels, ``exchange`` one request per connection, and ``replies`` a cheap way
to await batched responses. ``clients`` has the clients of the other services, ``http`` the HTTP server and client, and
``shared_memory`` the state that the front ends of one host share.

``modules`` connects to security modules: ``module_connection`` is one connection, ``module_client`` reconnects when it
closes, and ``connected_modules`` has one client per module and one session for all, which ``session_keeper`` renews.
Front ends submit requests through ``module_pool``, and the coordinator through ``frame_client``.
"""
