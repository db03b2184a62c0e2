"""The identity service: the HTTP endpoint for STS and IAM, which forwards requests to the authentication service.

It forwards each request unchanged, and holds only its operator key, which permits nothing else. An attacker who
controls it sees the credentials that pass through it, and can use them until they expire. The attacker cannot create
credentials or change anything without a client's signature or token (``docs/threat-model.md``).
"""
