"""The client side of the security module protocol: connections, sessions and the pool."""
