"""The KMIP service: serves keys and secrets to storage systems, hypervisors and databases over mutual TLS.

The service trusts the authentication service to list the clients' certificates, and the security modules to decide
every request. It sees the values that pass through it, and it can act in the name of any registered client, but only on
KMIP objects (``docs/adr/0129-one-key-for-each-kmip-object.md``).

``server`` accepts connections with the TLS contexts of ``client_trust``, ``application`` runs the batch of each
message, ``operations`` carries out one operation with the rules in ``core.kmip``, and ``object_store`` calls the
modules.
"""
