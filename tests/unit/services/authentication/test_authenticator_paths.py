"""A request in CBOR names its operation in the path. Only the path that the client signed counts."""

import pytest
from botocore.auth import SigV4Auth
from botocore.credentials import Credentials
from botocore.crt.auth import CrtSigV4AsymAuth
from msgspec.structs import replace

from keystead.core.identities.principals import AccessKey, add_access_key
from keystead.core.protocols.authentication import RequestFailure
from keystead.core.protocols.aws_json.model import GET_RESOURCES_TARGET
from keystead.core.protocols.proof import verify_proof
from keystead.errors import FormatError, WrongSignature
from keystead.identifiers import root_arn
from keystead.primitives.client_key_derivation import derive_public_key
from keystead.primitives.digest import Mac
from tests.unit.services.authentication.asymmetric_requests import BODY, make_signed_request
from tests.unit.services.authentication.authenticators import (
    ACCOUNT,
    FRONT_END,
    PROOF_KEY,
    make_authenticator,
    make_proof_keys,
)

PATH = "/service/TrentService/operation/DescribeKey"
ASYMMETRIC = Credentials("AKIAOWNOWNOWNOWNOWNO", "known-to-its-owner-alone")


class Service:
    """An authenticator, and a client with one kind of access key."""

    def __init__(self, version):
        self._version = version
        self._authenticator, shared = make_authenticator()
        store, key = self._authenticator.credentials, AccessKey(ASYMMETRIC.access_key, b"")
        public = derive_public_key(ASYMMETRIC.access_key, ASYMMETRIC.secret_key.encode())
        store.replace_identities(add_access_key(store.identities, root_arn(ACCOUNT), key, public=public))
        self._credentials = shared if version is SigV4Auth else ASYMMETRIC

    def sign(self, path=PATH, **options):
        request, self.now = make_signed_request(self._credentials, self._version, path=path, **options)
        return request

    def authenticate(self, request):
        return self._authenticator.authenticate(request, FRONT_END, make_proof_keys(), self.now)

    def verify(self, proof):
        return verify_proof(Mac(PROOF_KEY), proof, FRONT_END, BODY, self.now)


@pytest.fixture(params=[SigV4Auth, CrtSigV4AsymAuth])
def service(request):
    return Service(request.param)


def test_the_proof_has_the_operation_of_the_path(service):
    for path, target, action in (
        (PATH, "kms", "DescribeKey"),
        ("/v1/service/com.amazonaws.kms.TrentService/operation/Decrypt", "kms", "Decrypt"),
        ("/service/Keystead/operation/ShredKey", "kms", "Keystead.ShredKey"),
        (
            "/service/ResourceGroupsTaggingAPI_20170126/operation/GetResources",
            GET_RESOURCES_TARGET,
            "Tagging.GetResources",
        ),
    ):
        assert service.verify(service.authenticate(service.sign(path, target=target)).proof).action == action


def test_a_front_end_cannot_choose_another_operation(service):
    in_json, in_cbor = service.sign(""), service.sign()
    assert service.verify(service.authenticate(in_cbor).proof).action == "DescribeKey"  # now its template is cached
    other = b"/service/TrentService/operation/DisableKey"
    for names, values, code in (
        (in_cbor.names, (other, *in_cbor.values[1:]), "InvalidSignatureException"),
        (in_cbor.names, (other + b"/../DescribeKey", *in_cbor.values[1:]), "UnknownOperationException"),
        (in_cbor.names, (b"/", *in_cbor.values[1:]), "UnknownOperationException"),
        (b":path;" + in_cbor.names, (other, *in_cbor.values), "IncompleteSignatureException"),
        (in_cbor.names + b";x-amz-target", (*in_cbor.values, b"TrentService.DisableKey"), "UnknownOperationException"),
        (b":path;" + in_json.names, (other, *in_json.values), "UnknownOperationException"),
    ):
        verdict = service.authenticate(replace(in_cbor, names=names, values=values))
        assert isinstance(verdict, RequestFailure)
        assert verdict.code == code


@pytest.mark.parametrize(
    ("signed", "claimed", "count", "error"),
    [
        (b"DescribeKey", b"ListAliases", 1, WrongSignature),
        (b"DescribeKey", b"ListAliases", 2, WrongSignature),
        (b"/operation/", b"/operatiom/", 1, FormatError),
    ],
    ids=["the path", "the path and the claims", "no operation"],
)
def test_an_authentication_service_cannot_change_the_path_that_a_signer_has_signed(signed, claimed, count, error):
    service = Service(CrtSigV4AsymAuth)
    proof = service.authenticate(service.sign()).proof
    assert service.verify(proof).signed.action == "DescribeKey"
    forged = proof[:-32].replace(signed, claimed, count)
    with pytest.raises(error):
        service.verify(forged + Mac(PROOF_KEY).compute_tag(forged))
