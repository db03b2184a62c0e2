"""``keystead login``: a user signs in with an identity provider and gets temporary credentials.

The command runs on the user's own computer. ``provider`` implements OpenID Connect, ``browser`` and ``device`` are the
two sign-in flows, ``waiter`` waits for the user to finish one, ``role`` assumes the role, ``cache`` stores tokens and
credentials, and ``command`` ties them together. The only Keystead service involved is the identity service, which
verifies the provider's token itself.
"""
