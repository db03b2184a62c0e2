"""DescribeDomain: modules permit it to the accounts that operators name, and a front end describes what it knows."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from keystead.core.clocks import HostClockReport, estimate_offset
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.installation import (
    DomainVersionReference,
    SubmissionDecision,
    TokenInstallationStage,
    TokenSubmission,
)
from keystead.core.domain.state import Operator, Permission
from keystead.core.domain_description import RotationBacklog, describe_hosts, estimate_rewrap_rate
from keystead.core.domain_key_rotation.rotation import Rotation, RotationCause, RotationStage
from keystead.core.policy.document import PolicyKind
from keystead.core.protocols.aws_json.extension import DESCRIBE_DOMAIN_OPERATION
from keystead.key_requests.execution import ExecutedRequest
from keystead.persistence.domain.domain_progress import SqlDomainStatusReader
from keystead.persistence.domain.domain_tokens import SqlTokenRepository
from keystead.persistence.domain.rotations import SqlRotationRepository
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_writer import SqlWriteFenceForDomainKeys
from keystead.primitives.openssh import OperatorKey
from keystead.services.frontend.stages.describe_domain import DescribeDomainStage
from tests.simulators.loop import simulate
from tests.simulators.modules import FrontEnd, ModuleDomain
from tests.unit.core.policy.world import (
    ALICE,
    ROOT,
    compile_attached_policy,
    decide,
    make_policy_request,
    make_statement,
)
from tests.unit.persistence.conftest import database, repository, server, shared_server  # noqa: F401 - fixtures

ACTION = "keystead:DescribeDomain"
OPERATORS_POLICY = json.dumps({"Statement": {"Effect": "Allow", "Action": ["*", ACTION], "Resource": "*"}})


def make_account_policy(*statements):
    return compile_attached_policy(*statements, kind=PolicyKind.ACCOUNT)


ACCOUNT_POLICY_NAMING_ACTION = make_account_policy(make_statement(Action=["*", "Keystead:describedomain"]))
IDENTITY_POLICY = compile_attached_policy(make_statement(Action=ACTION))


@pytest.mark.parametrize(
    ("caller", "policies", "outcome"),
    [
        (ROOT, (), "ACCOUNT"),
        (ALICE, (IDENTITY_POLICY,), "ACCOUNT"),
        (ROOT, (make_account_policy(make_statement(Action="*")),), "ACCOUNT"),
        (ROOT, (make_account_policy(make_statement(Action="keystead:Describe*")),), "ACCOUNT"),
        (ROOT, (make_account_policy(make_statement(NotAction=ACTION), make_statement(Action="*")),), "ACCOUNT"),
        (
            ROOT,
            (
                make_account_policy(
                    make_statement(Action="*"), make_statement(Action=ACTION, Condition={"Null": {"a:b": "false"}})
                ),
            ),
            "ACCOUNT",
        ),
        (ROOT, (ACCOUNT_POLICY_NAMING_ACTION,), "allowed"),
        (ALICE, (ACCOUNT_POLICY_NAMING_ACTION,), "IDENTITY"),
        (ALICE, (ACCOUNT_POLICY_NAMING_ACTION, IDENTITY_POLICY), "allowed"),
        (
            ALICE,
            (
                ACCOUNT_POLICY_NAMING_ACTION,
                IDENTITY_POLICY,
                compile_attached_policy(make_statement("Deny", Action="*")),
            ),
            "explicit",
        ),
    ],
)
def test_an_account_policy_must_allow_describe_domain_by_name(caller, policies, outcome):
    assert decide(None, make_policy_request(caller, ACTION, "*"), policies) == outcome


@pytest.fixture
def domain():
    return ModuleDomain().install_domain_key()


async def fetch_description(domain, progress, policies=(OPERATORS_POLICY,)):
    """Return the answer that a root user gets while only the first module answers, or the code of the error."""

    async def modules():
        return {domain.hosts[0].member.id}

    outcome = FrontEnd(domain).submit_one(DESCRIBE_DOMAIN_OPERATION, b"{}", account_policies=policies)
    stage = DescribeDomainStage(domain, progress, modules, dict, domain.clock, "9.9", read_backup_faults=lambda _: None)
    outcome = (await stage.complete(None, ExecutedRequest(outcome))).outcome
    return json.loads(bytes(outcome.body)) if outcome.body else outcome.code


@asynccontextmanager
async def open_repository_with_genesis(name, domain):
    """Return a repository in which a coordinator has recorded the domain's first version."""
    async with open_database_context(name) as stored:
        tokens = SqlTokenRepository(stored)
        first = await accept(tokens, domain.tokens[0], 1, domain.state.domain)
        for host in domain.hosts:
            await tokens.mark_token_installed_on_member(first, host.member.id, 0)
        await tokens.set_token_installation_stage(first, TokenInstallationStage.INSTALLED)
        yield stored


async def accept(tokens, token, version, predecessor):
    position = DomainVersionReference(version, hash_token(token))
    await tokens.save_submitted_domain_token(
        TokenSubmission(
            token=token,
            position=position,
            predecessor=predecessor,
            submitter=bytes(16),
            decision=SubmissionDecision.ACCEPTED,
            decided=version * 1000,
        )
    )
    return position.hash


def test_nothing_is_read_for_a_denied_caller(domain):
    assert asyncio.run(fetch_description(domain, None, policies=())) == "AccessDeniedException"


@pytest.mark.slow
def test_an_installation_names_its_change_and_the_pending_members(domain, repository):  # noqa: F811
    async def scenario():
        async with open_repository_with_genesis(repository, domain) as stored:
            tokens, progress, one = (
                SqlTokenRepository(stored),
                SqlDomainStatusReader(stored),
                domain.hosts[0].member.id,
            )
            second = await accept(tokens, domain.propose(AddDomainKey()), 2, domain.hash)
            await tokens.save_promise_to_install_token(second, domain.hosts[1].member.id, b"promise")
            promising = await fetch_description(domain, progress)
            await tokens.set_token_installation_stage(second, TokenInstallationStage.SPREADING)
            await tokens.mark_token_installed_on_member(second, one, 0)
            return promising, await fetch_description(domain, progress)

    promising, spreading = asyncio.run(scenario())
    change = {"DomainVersion": 2, "Change": "add-domain-key", "AcceptedDate": 2}
    assert promising["Versions"][0] == change | {"Stage": "ACCEPTED", "AwaitedMembers": ["module-1"]}
    assert spreading["Versions"][0] == change | {"Stage": "SPREADING", "AwaitedMembers": ["module-2"]}
    assert [(one["Stage"], one["AwaitedMembers"]) for one in spreading["Versions"][1:]] == [("INSTALLED", [])]
    members = [(one["Name"], one["IsReachable"], one["DomainVersion"]) for one in spreading["Members"]]
    assert members == [("module-1", True, 2), ("module-2", False, 1)]
    assert {"Rotation", "LastBackup"}.isdisjoint(spreading)


@pytest.mark.slow
def test_a_rotation_and_a_backup_are_described_despite_a_damaged_token(domain, repository):  # noqa: F811
    async def scenario():
        async with open_repository_with_genesis(repository, domain) as stored:
            await accept(SqlTokenRepository(stored), b"damaged", 2, domain.hash)
            await SqlWriteFenceForDomainKeys(stored).allow_writes(domain.state.newest_key_id, 0)
            rotation = Rotation(
                number=1, cause=RotationCause.AGE, begun=0, old=(domain.state.newest_key_id,), paused=True
            )
            await SqlRotationRepository(stored).begin(rotation)
            backup = "INSERT INTO backups (id, taken, version, domain_keys, proof) VALUES (?, 5000, 1, ?, 'proved')"
            await stored.write(lambda transaction: transaction.execute(backup, (b"b" * 16, b"a key long gone.")))
            return await fetch_description(domain, SqlDomainStatusReader(stored))

    answer = asyncio.run(scenario())
    assert answer["Versions"][0]["Change"] == "unknown"
    assert answer["LastBackup"] == {
        "TakenDate": 5,
        "IsRestorable": False,
        "HasWayBack": False,
        "TestResult": "PROVED",
        "TestedDate": 5,
    }
    rotation = answer["Rotation"]
    assert (rotation["Stage"], rotation["Cause"], rotation["IsPaused"]) == ("PLANNED", "AGE", True)
    assert rotation["Obstacles"] == ["all keys must be re-encrypted, and the old domain keys out of use"]
    assert "KeysPerSecond" not in rotation


class RewrappingRepository:
    """A repository whose rotation goes on by 600 keys in the two seconds between two looks."""

    def __init__(self, domain):
        self.clock = domain.clock
        self.now = Rotation(number=1, cause=RotationCause.ORDER, begun=0, old=(), stage=RotationStage.RESEALING)

    async def read_last_rotation(self):
        self.clock.time += 2000
        self.now = replace(self.now, rewrapped=self.now.rewrapped + 600)
        return self.now

    async def read_rotation_backlog(self, rotation):
        return RotationBacklog(3001)

    async def list_versions(self, limit):
        return []

    async def read_installed_versions(self):
        return {}

    async def read_last_backup(self):
        return None


def test_rate_and_time_left_are_measured(domain):
    rotation = simulate(lambda: fetch_description(domain, RewrappingRepository(domain)))["Rotation"]
    figures = [rotation[name] for name in ("RewrappedKeys", "RemainingKeys", "KeysPerSecond", "SecondsLeft")]
    assert figures == [1200, 3001, 300, 11]


@pytest.mark.parametrize(("stored", "ago", "rate"), [(0, 5, 10), (96, 0, 10), (7, 0, 7), (0, 61, 0)])
def test_bursts_of_a_throttled_rotation_are_not_its_rate(stored, ago, rate):
    before = Rotation(number=1, cause=RotationCause.ORDER, begun=0, old=(), limit=10)
    assert (
        estimate_rewrap_rate(before, replace(before, rewrapped=stored, last_rewrap=1000), 1.0, 1000 + ago * 1000)
        == rate
    )


def test_hosts_are_the_links_that_the_domain_lists(domain):
    keys = {name: OperatorKey.generate(domain.randomness, name).public_key for name in "abcd"}
    links = tuple(Operator.from_public_key(name, key, frozenset({Permission.LINK})) for name, key in keys.items())
    state = replace(domain.state, operators=domain.state.operators + links)
    right = estimate_offset(0, 0, 0)
    others = {
        "b": HostClockReport(right, is_ready=True),
        "c": HostClockReport(right, is_ready=False),
        "d": None,
        "gone": None,
    }
    assert [host.status for host in describe_hosts(state, others)] == [
        "SERVING",
        "SERVING",
        "NOT_SERVING",
        "UNREACHABLE",
    ]
    assert {host.status for host in describe_hosts(state, {})} == {"UNKNOWN"}
    assert describe_hosts(domain.state, {}) == []


def test_backups_count_as_unchecked_until_the_coordinator_reports(domain):
    answer = simulate(lambda: fetch_description(domain, RewrappingRepository(domain)))
    assert [finding["Code"] for finding in answer["Findings"]] == ["module-unreachable", "no-current-backup"]
    assert {"automatic-backups", "rotation-blocker"} <= {part["Code"] for part in answer["NotChecked"]}
