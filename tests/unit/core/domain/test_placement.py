"""Tests for attributes: who has them, and what a domain demands of everybody."""

from collections.abc import Callable

import cbor2
import msgspec
import pytest

from keystead.core.domain import change_request, domain_token
from keystead.core.domain.change_request import (
    AddMember,
    AddOperator,
    DomainChange,
    ReplaceDomainAttributes,
)
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import Permission
from keystead.errors import FormatError, StateMismatch
from tests.simulators.parties import Parties, make_domain_member, make_module_identity, make_person, make_quorum_rule

ADA, BEN = make_person("ada"), make_person("ben")
FRONT_END = make_person("front-end", Permission.SERVE)
FRANKFURT_ATTRIBUTES = ("place=frankfurt",)
STATE_FIELD_INDEX = 5
"""Place of the state in the body of a token, after its purpose and version."""
MODULES = ("module-1", "module-2", "module-3")


def make_placement_attributes(**attributes: tuple[str, ...]) -> tuple[ModuleOrOperatorAttributes, ...]:
    """Return the attributes of modules and people by name, as documents have them."""
    ids = {name.replace("-", "_"): make_module_identity(name).id for name in MODULES}
    ids |= {"ada": ADA.operator.id, "ben": BEN.operator.id}
    return tuple(
        sorted((ModuleOrOperatorAttributes(ids[name], its) for name, its in attributes.items()), key=lambda one: one.id)
    )


@pytest.fixture
def parties() -> Parties:
    """Create a domain with two modules, one person and a front end."""
    return Parties([ADA, FRONT_END], MODULES[:2], QuorumRules(make_quorum_rule(1, ADA)))


def change(parties: Parties, asked: DomainChange) -> None:
    """Install a change."""
    parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(asked), ADA))


def require_module_attribute(parties: Parties, **attributes: tuple[str, ...]) -> None:
    """Give these attributes, and demand one of every module."""
    change(
        parties,
        ReplaceDomainAttributes(
            DomainAttributes(required_of_modules=FRANKFURT_ATTRIBUTES, parties=make_placement_attributes(**attributes))
        ),
    )


def test_every_module_must_have_a_required_attribute(parties: Parties) -> None:
    """The error names the module and its id, by which it can get them."""
    with pytest.raises(
        StateMismatch, match=r"module-2 lacks place=frankfurt.*" + make_module_identity("module-2").id.hex()
    ):
        require_module_attribute(parties, module_1=FRANKFURT_ATTRIBUTES)
    require_module_attribute(parties, module_1=FRANKFURT_ATTRIBUTES, module_2=(*FRANKFURT_ATTRIBUTES, "vendor=example"))
    assert parties.state.placement.required_of_modules == FRANKFURT_ATTRIBUTES


def test_a_module_may_have_its_attributes_before_it_is_added(parties: Parties) -> None:
    """And is refused without them."""
    require_module_attribute(parties, module_1=FRANKFURT_ATTRIBUTES, module_2=FRANKFURT_ATTRIBUTES)
    with pytest.raises(StateMismatch, match="module-3 lacks"):
        change(parties, AddMember(make_domain_member("module-3")))
    require_module_attribute(
        parties, module_1=FRANKFURT_ATTRIBUTES, module_2=FRANKFURT_ATTRIBUTES, module_3=FRANKFURT_ATTRIBUTES
    )
    change(parties, AddMember(make_domain_member("module-3")))


def test_operators_that_may_govern_need_a_clearance_and_services_do_not(parties: Parties) -> None:
    """Also if an operator gets the permission later."""
    cleared = ("clearance=secret",)
    change(
        parties,
        ReplaceDomainAttributes(
            DomainAttributes(required_of_operators=cleared, parties=make_placement_attributes(ada=cleared))
        ),
    )
    with pytest.raises(StateMismatch, match="ben lacks clearance=secret"):
        change(parties, AddOperator(BEN.operator))
    harmless = msgspec.structs.replace(BEN.operator, permissions=())
    change(parties, AddOperator(harmless))
    with pytest.raises(StateMismatch, match="ben lacks clearance=secret"):
        change(parties, AddOperator(BEN.operator))


def test_the_attributes_must_change(parties: Parties) -> None:
    """As everything that a request replaces."""
    with pytest.raises(StateMismatch, match="unchanged"):
        change(parties, ReplaceDomainAttributes(DomainAttributes()))


def test_documents_omit_an_empty_placement(parties: Parties) -> None:
    """So domains without attributes stay readable for version 0.1, and get the same bytes from every version."""
    fields = []
    for asked in (
        AddOperator(BEN.operator),
        ReplaceDomainAttributes(DomainAttributes(parties=make_placement_attributes(module_1=FRANKFURT_ATTRIBUTES))),
        ReplaceDomainAttributes(DomainAttributes()),
    ):
        token = parties.approve_and_issue_token(parties.make_change_request(asked), ADA)
        state = cbor2.loads(domain_token.CODEC.decode(token).body)[STATE_FIELD_INDEX]
        fields.append(len(state))
        parties.advance_to(token)
    assert fields == [10, 11, 10]


@pytest.mark.parametrize(
    "wrong",
    [
        lambda: DomainAttributes(required_of_modules=("b=1", "a=1")),
        lambda: DomainAttributes(required_of_operators=("a=1", "a=1")),
        lambda: DomainAttributes(
            parties=(
                ModuleOrOperatorAttributes(bytes(16), FRANKFURT_ATTRIBUTES),
                ModuleOrOperatorAttributes(bytes(16), FRANKFURT_ATTRIBUTES),
            )
        ),
        lambda: ModuleOrOperatorAttributes(bytes(16), ()),
        lambda: ModuleOrOperatorAttributes(bytes(16), ("b=1", "a=1")),
    ],
    ids=["unsorted", "twice", "a party twice", "a party without any", "unsorted of a party"],
)
def test_a_placement_has_one_canonical_encoding(wrong: Callable[[], object]) -> None:
    """What is signed has one encoding."""
    with pytest.raises(ValueError, match=r"sorted|at least one attribute"):
        wrong()


@pytest.mark.parametrize(
    "text", ["frankfurt", "Place=frankfurt", "place=", "place=a b", "place=a\n", "=a", f"a={'b' * 127}"]
)
def test_malformed_attributes_are_rejected(parties: Parties, text: str) -> None:
    """They cannot contain anything that confuses a line of output."""
    encoded = parties.make_change_request(ReplaceDomainAttributes(DomainAttributes(required_of_modules=(text,))))
    with pytest.raises(FormatError):
        change_request.CODEC.decode(encoded)
