"""The state of a domain with three hosts, without any process."""

from keystead.admin.domain.host_removal import build_change_to_remove_hosts
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import preview_change
from keystead.core.domain.change_request import (
    AddHost,
    AddOperator,
    ChangeRequest,
    DomainChange,
)
from keystead.core.domain.hosts import build_host_history
from keystead.core.domain.quorum import QuorumRules, RequestKind, RuleForRequestKind
from keystead.core.domain.state import DomainState, Permission
from keystead.core.domain.succession import apply_change_request
from tests.simulators.parties import Parties, make_domain_member, make_person, make_quorum_rule

ADA = make_person("ada")
COORDINATOR = make_person("coordinator", Permission.GOVERN, Permission.CARRY)
SERVICES = {"coordinator": Permission.CARRY, "authentication": Permission.VOUCH, "cryptography": Permission.SERVE}


class Domain:
    """A domain that host-a founded and host-b and host-c joined, with the names that the commands give."""

    def __init__(self, *, is_named: bool = True) -> None:
        link = make_person("host-a", Permission.LINK)
        services = [make_person(name, may) for name, may in SERVICES.items() if name != "coordinator"]
        people = [
            ADA,
            COORDINATOR,
            *services,
            make_person("identity", Permission.IDENTIFY),
            *([link] if is_named else []),
        ]
        rules = QuorumRules(
            make_quorum_rule(1, ADA),
            (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, make_quorum_rule(1, ADA, COORDINATOR)),),
        )
        modules = [f"{'host-a-' if is_named else ''}module-{number}" for number in (1, 2)]
        self.genesis = self.state = Parties(people, modules, rules).state
        self.changes: list[DomainChange] = []
        self.states: list[DomainState] = []
        if not is_named:
            self.change(AddOperator(link.operator))
        for host in ("host-b", "host-c"):
            roles = SERVICES | {"identity": Permission.IDENTIFY}
            joining = [
                make_person(host, Permission.LINK),
                *(make_person(f"{host}-{role}", may) for role, may in roles.items()),
            ]
            operators = sorted((service.operator for service in joining), key=lambda operator: operator.id)
            self.change(AddHost(make_domain_member(f"{host}-module-1"), tuple(operators)))

    def request(self, change: DomainChange) -> ChangeRequest:
        return ChangeRequest(self.state.domain, self.state.domain, change, 0, bytes(16))

    def change(self, change: DomainChange) -> None:
        self.state = apply_change_request(self.state, self.request(change), {})
        self.changes.append(change)
        self.states.append(self.state)

    def build(self, *hosts: str, also: tuple[str, ...] = (), lost: bool = False) -> change_request.RemoveHost:
        return build_change_to_remove_hosts(
            self.state, build_host_history(self.genesis, self.changes), hosts, also, lost=lost
        )

    def list_warnings(self, change: DomainChange) -> list[str]:
        preview = preview_change(self.state, self.request(change), build_host_history(self.genesis, self.changes))
        return [warning for warning in preview.warnings if "no known host" in warning]

    def remove(self, *hosts: str, also: tuple[str, ...] = (), lost: bool = False) -> set[str]:
        """Remove hosts, and return the names of all that has left."""
        before = {*self.state.members, *self.state.operators}
        self.change(self.build(*hosts, also=also, lost=lost))
        return {part.name for part in before - {*self.state.members, *self.state.operators}}
