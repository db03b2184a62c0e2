"""Who gets proofs for certificates, and what these proofs state."""

from types import SimpleNamespace
from typing import Any

import pytest

from keystead.core.domain.state import Permission
from keystead.core.protocols import authentication
from keystead.core.protocols.authentication import AuthenticationSuccess, KmipRequest, RequestFailure
from keystead.core.protocols.aws_json.kmip import GET_KMIP_OBJECT_OPERATION
from keystead.core.protocols.proof import AuthenticationProofIssuer, read_unverified_claims
from keystead.identifiers import AccountId, OperatorId, PrincipalArn, Region
from keystead.services.authentication.authenticator import Authenticator, Voucher
from keystead.services.authentication.snapshot import AccessKeyHolder
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.services.authentication.identity_service import Connection

REGION, FINGERPRINT, AUDIENCE = Region("eu-central-1"), bytes(range(32)), OperatorId(bytes(16))
HOLDER = AccessKeyHolder(PrincipalArn("arn:aws:iam::111122223333:user/nas"), AccountId("111122223333"), None, {}, ())


def authenticate(fingerprint: bytes, action: str) -> AuthenticationSuccess | RequestFailure:
    """Return the verdict of a service that knows one certificate."""
    credentials: Any = SimpleNamespace(find_certificate_holder=lambda given, _: {FINGERPRINT: HOLDER}.get(given))
    authenticator = Authenticator(credentials, frozenset({REGION}), SeededRandomness(1, "a"))
    request = KmipRequest(fingerprint, REGION, action, b"d" * 32, "192.0.2.7")
    return authenticator.authenticate_kmip_client(
        request, AUDIENCE, {REGION: Voucher(AuthenticationProofIssuer(bytes(32)), b"", 0)}, 1
    )


def test_the_proof_for_a_certificate_is_marked() -> None:
    """Modules recognize it by ``kms:ViaService``."""
    verdict = authenticate(FINGERPRINT, GET_KMIP_OBJECT_OPERATION)
    assert isinstance(verdict, AuthenticationSuccess)
    claims = read_unverified_claims(verdict.proof)
    assert (claims.principal, claims.action, claims.body) == (HOLDER.principal, GET_KMIP_OBJECT_OPERATION, b"d" * 32)
    assert claims.context == {"aws:securetransport": "true", "aws:sourceip": "192.0.2.7", "kms:viaservice": "kmip"}


@pytest.mark.parametrize(
    ("fingerprint", "action", "code"),
    [
        (bytes(32), GET_KMIP_OBJECT_OPERATION, "UnrecognizedClientException"),
        (FINGERPRINT, "TrentService.Decrypt", "UnknownOperationException"),
        (FINGERPRINT, "Keystead.ShredKey", "UnknownOperationException"),
    ],
    ids=["unknown certificate", "Decrypt", "ShredKey"],
)
def test_other_certificates_and_operations_get_no_proof(fingerprint: bytes, action: str, code: str) -> None:
    """Modules would refuse the operations too."""
    verdict = authenticate(fingerprint, action)
    assert isinstance(verdict, RequestFailure)
    assert verdict.code == code


@pytest.mark.parametrize(
    ("permission", "message"),
    [
        (Permission.SERVE, authentication.KmipRequestBatch(1, ())),
        (Permission.IDENTIFY, authentication.KmipRequestBatch(1, ())),
        (Permission.SERVE, authentication.ClientCertificatesRequest()),
        (Permission.KMIP, authentication.AuthenticationBatch(1, ())),
        (Permission.KMIP, authentication.S3RequestBatch(1, ())),
        (Permission.KMIP, authentication.ResealBucketRecordsRequest(1, ())),
    ],
    ids=lambda value: getattr(value, "name", type(value).__name__),
)
def test_only_the_kmip_service_names_certificates_and_it_gets_nothing_else(
    permission: Permission, message: object
) -> None:
    """Certificates are public, so a front end that could name one could read every object."""
    connection = Connection(None, permission)
    assert connection.is_open
    connection.send_to_service(message)
    assert not connection.is_open
