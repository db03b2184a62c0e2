"""People read plain words about a domain, while its JSON keeps the released ones."""

import re

from keystead.admin.domain.overview import build_state_report, print_state
from keystead.core.domain.state import Permission
from keystead.output.plain_words import explain_terms
from tests.simulators.bounded_domain import SALT_SWITCH, BoundedDomain

UNCLEAR_WORDS = re.compile(r"\bslot|holder|(?<!-)constitutional|(?<!-)salted")


def test_the_text_of_a_domain_has_no_unexplained_term(capsys):
    domain = BoundedDomain(modules=1)
    domain.change(SALT_SWITCH)
    report = build_state_report(domain.state, bytes(32))
    assert set(UNCLEAR_WORDS.findall(str(report.state))) == {"slot", "holder", "constitutional", "salted"}
    print_state(report)
    printed = capsys.readouterr().out
    assert UNCLEAR_WORDS.findall(printed) == []
    assert "(govern: approve changes to the domain)" in printed
    assert "(holds: the module uses this sealing key now)" in printed


def test_every_permission_is_explained():
    names = ", ".join(permission.name.lower() for permission in Permission)
    assert len(explain_terms([f"ada  may {names}  01a0"])) == len(Permission)
