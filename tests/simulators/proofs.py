"""Authentication proofs with any claims that a test needs."""

from keystead.core.operations.table import find_operation
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.proof import AuthenticationProofIssuer, CallerClaims, Claims, encode_caller_claims
from keystead.errors import ServiceError


def list_existing_principals(action: str, body: bytes) -> dict[str, str]:
    """Return the principals that a request names in a policy or grant, as if all of them existed."""
    try:
        return {name: name for name in find_operation(action).named_principals(decode_request(action, body))}
    except ServiceError:
        return {}


class ClaimsProver:
    """Makes proofs of any claims with one proof key."""

    def __init__(self, key: Buffer) -> None:
        """Take the proof key."""
        self._prover = AuthenticationProofIssuer(key)

    def prove(self, claims: Claims, signature: bytes = b"") -> bytes:
        """Return a proof of these claims, with the client's own signature if there is one."""
        standing = CallerClaims(*[getattr(claims, name) for name in CallerClaims.__struct_fields__])
        return self._prover.issue_proof(
            encode_caller_claims(standing), claims.id, claims.body, claims.issued, claims.expires, signature
        )
