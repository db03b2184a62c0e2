"""The protocol between operators and security modules (``spec/module-session.md``), as state machines without I/O.

``handshake`` negotiates a session, and ``frame`` encrypts messages under its key. ``connection`` is the module's end of
a connection, and ``operator_connection`` is the operator's. ``messages`` defines the control messages; ``work`` and
``rewrapping`` define the content of frames.
"""
