"""The parties of a small domain, and its next token."""

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.quorum import QuorumRules
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ADA = make_person("ada")
NAMES = ["module-1", "module-2", "module-3"]
PARTIES = Parties([ADA], NAMES, QuorumRules(make_quorum_rule(1, ADA)))
SUCCESSOR = PARTIES.verify_successor(PARTIES.approve_and_issue_token(PARTIES.make_change_request(AddDomainKey()), ADA))
