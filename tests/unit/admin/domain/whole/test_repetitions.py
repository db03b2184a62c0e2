"""Only valid evidence lets a command pass for a repetition."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.domain import files, requests, shred_receipts
from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, AddOperator
from keystead.core.keys.receipt import RECEIPT_CODEC
from keystead.errors import ForbiddenError
from keystead.primitives.openssh import armor
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.parties import make_person


def test_a_signature_counts_only_for_its_request_and_signer(tmp_path):
    ada, ben, file = make_person("ada").key, make_person("ben").key, tmp_path / "request.sig"
    file.write_text(armor(ada.sign(SSHSIG_NAMESPACE, b"request")))
    assert files.has_signature(file, b"request", ada.public_key)
    assert not files.has_signature(file, b"another", ada.public_key)
    assert not files.has_signature(file, b"request", ben.public_key)


def test_a_receipt_with_a_missing_signature_is_not_kept(tmp_path):
    domain, file = BoundedDomain().shred_new_key().rotate(), tmp_path / "receipt"
    receipt = RECEIPT_CODEC.decode(domain.make_receipt())
    for signatures in (receipt.signatures, receipt.signatures[:1]):
        file.write_bytes(RECEIPT_CODEC.encode(replace(receipt, signatures=signatures)))
        is_kept = shred_receipts._has_same_receipt(file, receipt.body, domain.read_directory())  # noqa: SLF001
        assert is_kept == (signatures == receipt.signatures)


def test_a_wrong_fingerprint_is_refused_although_the_operator_is_there():
    domain = BoundedDomain().read_directory()
    source, change = DomainDocumentLocation(data=Path()), AddOperator(domain.state.operators[0])
    options = requests.RequestOptions(output=None, lifetime_ms=1, sign_with=())
    assert requests.write_request(source, domain, change, options).changed is False
    with pytest.raises(ForbiddenError, match="expected fingerprint"):
        requests.write_request(source, domain, change, replace(options, fingerprints=("SHA256:other",)))
