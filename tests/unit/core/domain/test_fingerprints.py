"""The fingerprints that people compare cover all that they approve."""

import base64
import hashlib
from collections.abc import Mapping

import cbor2
import msgspec
import pytest

from keystead.core.domain.change_request import (
    AddDomainKey,
    AddHost,
    AddMember,
    AddOperator,
    DomainChange,
    RecoverDomain,
)
from keystead.core.domain.fingerprints import compute_host_fingerprint, list_fingerprints_to_compare
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import Member, MemberRole, Operator, Permission, RootSlotKind
from tests.simulators.parties import Parties, make_domain_member, make_person, make_quorum_rule

ADA = make_person("ada")
LINK, VOUCHER = (
    make_person("host-b", Permission.LINK).operator,
    make_person("host-b-authentication", Permission.VOUCH).operator,
)
NEW, OTHER = make_domain_member("host-b-module-1"), make_domain_member("host-c-module-1")


def make_add_host_change(module: Member = NEW, *operators: Operator) -> AddHost:
    """Return the change that adds a host."""
    return AddHost(module, tuple(sorted(operators or (LINK, VOUCHER), key=lambda one: one.id)))


TAMPERED_HOST_CHANGES: Mapping[str, AddHost] = {
    "a service's key": make_add_host_change(NEW, LINK, Operator(VOUCHER.name, ADA.operator.key, VOUCHER.permissions)),
    "a service's name": make_add_host_change(NEW, LINK, msgspec.structs.replace(VOUCHER, name="host-c-authentication")),
    "a service's rights": make_add_host_change(
        NEW, LINK, msgspec.structs.replace(VOUCHER, permissions=(Permission.CARRY,))
    ),
    "a further service": make_add_host_change(
        NEW, LINK, VOUCHER, make_person("host-b-storage", Permission.SERVE).operator
    ),
    "a service left out": make_add_host_change(NEW, LINK),
    "a further module": msgspec.structs.replace(make_add_host_change(), other_members=(OTHER,)),
    **{
        f"the module's {field}": make_add_host_change(msgspec.structs.replace(NEW, **{field: value}))
        for field, value in {
            "name": "module",
            "ed25519": OTHER.ed25519,
            "mldsa65": OTHER.mldsa65,
            "sealing": OTHER.sealing,
            "slot": RootSlotKind.MEMORY,
            "role": MemberRole.RECOVERY,
        }.items()
    },
}


@pytest.mark.parametrize("replaced", TAMPERED_HOST_CHANGES.values(), ids=TAMPERED_HOST_CHANGES.keys())
def test_any_alteration_of_a_new_host_changes_its_fingerprint(replaced: AddHost) -> None:
    """Otherwise somebody on the way would have his own keys approved."""
    assert compute_host_fingerprint(replaced) != compute_host_fingerprint(make_add_host_change())


def test_every_field_of_a_new_host_has_a_tampering_case() -> None:
    """A field that comes later needs a case above."""
    assert {f"the module's {field}" for field in Member.__struct_fields__} <= TAMPERED_HOST_CHANGES.keys()
    assert Operator.__struct_fields__ == ("name", "key", "permissions")
    assert AddHost.__struct_fields__ == ("member", "operators", "other_members")


def test_the_fingerprint_of_a_host_is_as_specified() -> None:
    """Section 6 of spec/change-request.md."""
    module = [NEW.name, NEW.ed25519, NEW.mldsa65, NEW.sealing, 1, 1]
    operators = [[one.name, one.key, [*map(int, one.permissions)]] for one in make_add_host_change().operators]
    digest = hashlib.sha256(cbor2.dumps(["keystead host", 1, 16, module, operators], canonical=True)).digest()
    assert compute_host_fingerprint(make_add_host_change()) == f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}"


def list_checked_subjects(change: DomainChange, parties: Parties | None = None) -> list[str]:
    """Return what is to be compared."""
    return [one.what for one in list_fingerprints_to_compare(change, None if parties is None else parties.state)]


def test_keys_that_the_domain_knows_need_no_fingerprint_check() -> None:
    parties = Parties([ADA], ("module-1",), QuorumRules(make_quorum_rule(1, ADA)))
    assert list_checked_subjects(AddDomainKey()) == []
    assert list_checked_subjects(AddMember(NEW)) == [f"the module {NEW.name}"]
    assert list_checked_subjects(make_add_host_change()) == [f"the host of {NEW.name}"]
    assert list_checked_subjects(AddOperator(ADA.operator)) == ["the key of ada"]
    assert list_checked_subjects(AddOperator(ADA.operator), parties) == []
    assert list_checked_subjects(RecoverDomain((*parties.state.members, NEW)), parties) == [f"the module {NEW.name}"]
    assert len(list_checked_subjects(RecoverDomain((*parties.state.members, NEW)))) == 2
