"""A domain is described in plain words, and the remaining terms are explained."""

import re

from msgspec.structs import replace

from keystead.admin.domain.overview import build_state_report, describe_state
from keystead.core.domain.change_preview import describe_operator, describe_sealing_key_of_module, explain_terms
from keystead.core.domain.state import Permission, SealingKeyStatus
from keystead.output.printing import print_result
from keystead.output.result import Result
from tests.simulators.bounded_domain import SALT_SWITCH, BoundedDomain

UNCLEAR_WORDS = re.compile(r"\bslot|holder|(?<!-)constitutional|(?<!-)salted")


def test_the_text_of_a_domain_has_no_unexplained_term(capsys):
    domain = BoundedDomain(modules=1)
    domain.change(SALT_SWITCH)
    report = build_state_report(domain.state, bytes(32))
    assert UNCLEAR_WORDS.findall(str(report.state)) == ["holder"]  # the name of a member in JSON
    print_result(Result(lines=describe_state(report)))
    printed = capsys.readouterr().out
    assert UNCLEAR_WORDS.findall(printed) == []
    assert "(govern: approve changes to the domain)" in printed
    assert "(holds: the module uses this sealing key now)" in printed


def test_every_permission_and_status_is_explained_where_a_line_shows_it():
    state = BoundedDomain(modules=1).state
    operator = replace(state.operators[0], permissions=tuple(Permission))
    holders = tuple(replace(state.holders[0], fate=status) for status in SealingKeyStatus)
    state = replace(state, operators=(operator,), holders=holders)
    assert len(explain_terms([describe_operator(operator)], state)) == len(Permission)
    lines = [describe_sealing_key_of_module(holder, state) for holder in holders]
    assert len(explain_terms(lines, state)) == len(SealingKeyStatus)
