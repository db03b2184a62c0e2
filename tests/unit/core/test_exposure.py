"""An operator takes the steps of ``incidents.md`` in various orders, and the decision says what is left."""

from itertools import count

import pytest
from msgspec.structs import replace

from keystead.core.domain import holders
from keystead.core.domain.state import DomainKeyEntry, DroppedDomainKey, Operator, Permission
from keystead.core.exposure import (
    NEVER,
    AccessKey,
    Backup,
    Exposure,
    Facts,
    Kind,
    KmsKey,
    OperatorTerm,
    RegionFacts,
    VersionDate,
    find_exposure,
)
from keystead.primitives.digest import sha256
from tests.simulators.parties import make_person
from tests.unit.core.domain.example_domain import SUCCESSOR

THEFT = 1_000
STEPS = (
    *("replace_recovery_key", "replace_operator", "replace_modules", "replace_services", "rotate_domain_key"),
    *("replace_tls_key", "replace_store_keys", "revoke_administrator", "issue_access_keys", "rotate_kms_key"),
)
AFTER_STORE = [Kind.IDENTITY_STORE, Kind.ACCESS_KEY]


class Installation:
    """It was created before the theft. Each change takes a millisecond."""

    def __init__(self) -> None:
        self.clock = count(THEFT + 1)
        self.state = SUCCESSOR.state
        self.dates = {self.state.version: VersionDate(10, 11)}
        self.operators: list[OperatorTerm] = []
        for permission in (Permission.GOVERN, Permission.VOUCH, Permission.IDENTIFY):
            self._add_operator(permission, 0)
        self.keys = [KmsKey(20, can_rotate=True)]
        self.facts = Facts(
            regions=(),
            recovery_keys={"old": 30},
            first_backup=31,
            tls_keys={"cryptography": 5},
            identity_store_date=5,
            access_keys=[AccessKey("A", "root", 5, is_administrator=True), AccessKey("B", "app", 40)],
        )

    def follow(self, *steps: str) -> Installation:
        for step in steps:
            getattr(self, step)()
        return self

    def build_region(self, name: str = "first") -> RegionFacts:
        return RegionFacts(name=name, state=self.state, dates=self.dates, operators=self.operators, keys=self.keys)

    def decide(self, **changes: object) -> Exposure:
        return find_exposure(replace(self.facts, **{"regions": [self.build_region()], **changes}), THEFT)

    def list_kinds(self, **changes: object) -> list[Kind]:
        return list(dict.fromkeys(secret.kind for secret in self.decide(**changes).secrets))

    def _change_domain(self, **changes: object) -> int:
        self.state = replace(self.state, version=self.state.version + 1, **changes)
        self.dates[self.state.version] = VersionDate(next(self.clock), next(self.clock))
        return self.state.version

    def _add_operator(self, permission: Permission, version: int) -> None:
        name = f"{permission.name.lower()}-{version}"
        operator = Operator.from_public_key(name, make_person(name).key.public_key, frozenset({permission}))
        self.operators.append(OperatorTerm(operator, version))

    def _replace_operator(self, index: int) -> None:
        self._add_operator(self.operators[index].operator.permissions[0], self._change_domain())
        self.operators[index] = self.operators[index]._replace(removed=self._change_domain())

    def replace_recovery_key(self) -> None:
        self.facts = replace(self.facts, recovery_keys={"new": next(self.clock)})

    def replace_operator(self) -> None:
        self._replace_operator(0)

    def replace_services(self) -> None:
        self._replace_operator(1)
        self._replace_operator(2)

    def replace_modules(self) -> None:
        for old in self.state.members:
            new = replace(old, ed25519=sha256(old.id), sealing=old.sealing[::-1])
            added = holders.add_sealing_keys_to_history(self.state.holders, [new], self.state.version + 1)
            self._change_domain(members=(*self.state.members, new), holders=added)
            ended = holders.record_member_departure(self.state.holders, old.id, self.state.version + 1)
            self._change_domain(members=self.state.members[1:], holders=ended)

    def renew_modules(self) -> None:
        for old in self.state.members:
            renewed = replace(old, sealing=old.sealing[::-1])
            version = self.state.version + 1
            self._change_domain(holders=holders.record_sealing_key_replacement(self.state.holders, renewed, version))

    def add_domain_key(self) -> None:
        version = self.state.version + 1
        self._change_domain(domain_keys=(*self.state.domain_keys, DomainKeyEntry(b"%16d" % version, b"", version)))

    def rotate_domain_key(self) -> None:
        self.add_domain_key()
        *old, new = self.state.domain_keys
        dropped = [DroppedDomainKey(key.id, key.added_version, self.state.version + 1) for key in old]
        self._change_domain(domain_keys=(new,), dropped=(*self.state.dropped, *dropped))

    def replace_tls_key(self) -> None:
        self.facts = replace(self.facts, tls_keys={"cryptography": next(self.clock)})

    def replace_store_keys(self) -> None:
        now = next(self.clock)
        replacements = [*self.facts.identity_store_replacements, now]
        self.facts = replace(self.facts, identity_store_date=now, identity_store_replacements=replacements)

    def revoke_administrator(self) -> None:
        old, *others = self.facts.access_keys
        self.facts = replace(self.facts, access_keys=[old._replace(revoked=next(self.clock), is_deleted=True), *others])

    def issue_access_keys(self) -> None:
        new = [AccessKey("C", "root", next(self.clock), is_administrator=True), AccessKey("D", "app", next(self.clock))]
        self.facts = replace(self.facts, access_keys=[self.facts.access_keys[0], *new])

    def rotate_kms_key(self) -> None:
        self.keys[0] = KmsKey(next(self.clock), can_rotate=True)

    def wait_a_month(self) -> None:
        self.clock = count(next(self.clock) + 30 * 86_400_000)


def follow_without(step: str, *, later: bool = False) -> Installation:
    return Installation().follow(*(other for other in STEPS if other != step), *([step] if later else []))


def test_after_the_procedure_only_what_cannot_be_replaced_is_left() -> None:
    installation = Installation()
    installation.keys.append(KmsKey(20, can_rotate=False))
    assert installation.list_kinds() == list(Kind)
    (secret,) = installation.follow(*STEPS).decide().secrets
    assert (secret.kind, secret.is_replaceable) == (Kind.UNROTATABLE_KEYS, False)


@pytest.mark.parametrize(
    ("step", "kind", "dependent"),
    [
        ("replace_recovery_key", Kind.RECOVERY_KEY, list(Kind)[1:-1]),
        ("replace_operator", Kind.OPERATOR_KEY, []),
        ("replace_modules", Kind.MODULE, [Kind.DOMAIN_KEY, Kind.KMS_KEYS]),
        ("replace_services", Kind.SERVICE_KEY, AFTER_STORE),
        ("rotate_domain_key", Kind.DOMAIN_KEY, [Kind.KMS_KEYS]),
        ("replace_tls_key", Kind.TLS_KEY, []),
        ("replace_store_keys", Kind.IDENTITY_STORE, [Kind.ACCESS_KEY]),
        ("rotate_kms_key", Kind.KMS_KEYS, []),
    ],
)
def test_what_depends_on_a_step_is_listed_if_that_is_left_out_or_comes_too_late(step, kind, dependent) -> None:
    assert follow_without(step).list_kinds() == [kind, *dependent]
    too_late = follow_without(step, later=True)
    assert too_late.list_kinds() == dependent
    assert all(secret.is_newer for secret in too_late.decide().secrets if secret.kind is not Kind.KMS_KEYS)


def test_access_keys_count_while_an_exposed_administrator_could_create_them() -> None:
    assert [secret.id for secret in follow_without("revoke_administrator").decide().secrets] == ["A", "C", "D"]
    too_late = follow_without("revoke_administrator", later=True)
    assert [secret.id for secret in too_late.decide().secrets] == ["C", "D"]
    too_late.operators = [term for term in too_late.operators if term.operator.permissions != (Permission.IDENTIFY,)]
    assert not too_late.list_kinds()


def test_an_asymmetric_access_key_counts_only_if_the_intruder_could_register_it() -> None:
    earlier, later = (AccessKey(str(time), "signer", time, has_stored_secret=False) for time in (THEFT, THEFT + 1))
    assert [secret.id for secret in Installation().follow(*STEPS).decide(access_keys=[earlier, later]).secrets] == [
        "1001"
    ]


def test_routine_rotations_after_the_procedure_list_nothing() -> None:
    installation = Installation().follow(*STEPS, "wait_a_month", "rotate_domain_key", "replace_store_keys")
    assert not installation.list_kinds()


@pytest.mark.parametrize(("is_too_early", "expected"), [(False, []), (True, [Kind.KMS_KEYS])])
def test_pruning_the_version_of_the_new_domain_key_changes_nothing(is_too_early, expected) -> None:
    installation = follow_without("rotate_domain_key", later=True) if is_too_early else Installation().follow(*STEPS)
    (key,) = installation.state.domain_keys
    installation.follow("wait_a_month", "rotate_domain_key", "rotate_domain_key")
    admitted = installation.dates.pop(key.added_version).accepted
    del installation.dates[key.added_version + 1]
    assert installation.list_kinds() == [Kind.KMS_KEYS]
    region = replace(installation.build_region(), domain_key_dates={key.id: admitted})
    assert installation.list_kinds(regions=[region]) == expected


@pytest.mark.parametrize(("is_too_late", "expected"), [(False, []), (True, list(Kind)[1:-1])])
def test_a_routine_change_of_the_recovery_key_changes_nothing(is_too_late, expected) -> None:
    installation = follow_without("replace_recovery_key", later=True) if is_too_late else Installation().follow(*STEPS)
    former = {"old": 30, **installation.facts.recovery_keys}
    installation.wait_a_month()
    backups = [Backup(next(installation.clock), ["new"])]
    changes = {"recovery_keys": {"newest": next(installation.clock)}, "former_recovery_keys": former}
    assert installation.list_kinds(backups=backups, **changes) == expected
    assert installation.list_kinds(**changes) == expected  # the backups have expired


def test_renewals_and_two_rotations_do_not_shut_a_module_out() -> None:
    installation = follow_without("replace_modules").follow("renew_modules", "rotate_domain_key", "rotate_kms_key")
    assert installation.list_kinds() == [Kind.MODULE, Kind.DOMAIN_KEY, Kind.KMS_KEYS]
    assert installation.decide().rotate_since is None


def test_kms_keys_need_not_wait_for_the_drop() -> None:
    installation = follow_without("rotate_domain_key").follow("add_domain_key", "rotate_kms_key")
    assert installation.list_kinds() == [Kind.DOMAIN_KEY]
    assert installation.decide().rotate_since == installation.dates[installation.state.version].installed


def test_kms_keys_wait_for_the_last_region() -> None:
    first, second = (
        Installation().follow(*STEPS),
        follow_without("rotate_domain_key").follow("wait_a_month", "rotate_domain_key"),
    )
    second.keys = []
    exposure = first.decide(regions=[first.build_region(), second.build_region("second")])
    assert [(secret.kind, secret.region) for secret in exposure.secrets] == [(Kind.KMS_KEYS, "first")]


def test_an_unknown_age_counts_as_exposed() -> None:
    installation = Installation().follow(*STEPS)
    assert installation.list_kinds(recovery_keys={"new": 0})[0] is Kind.RECOVERY_KEY
    assert installation.list_kinds(identity_store_date=0) == AFTER_STORE
    installation.dates = {}
    assert installation.list_kinds() == [kind for kind in list(Kind)[1:-1] if kind is not Kind.TLS_KEY]


def test_a_version_without_a_date_may_be_from_before_the_theft() -> None:
    region = replace(Installation().build_region(), dates={1: VersionDate(10, 11), 5: VersionDate(2_000, 2_001)})
    assert (region.find_version_at(9), region.find_version_at(THEFT)) == (0, 4)
    assert (region.find_time_of(2), region.find_time_of(6)) == (2_001, NEVER)


def test_a_removed_recovery_key_counts_until_its_last_backup() -> None:
    installation = Installation().follow(*STEPS)
    backups = [Backup(next(installation.clock), ["old", "new"])]
    assert installation.list_kinds(backups=backups) == list(Kind)[1:-1]
    assert not installation.list_kinds(backups=backups, unexposed_ids=frozenset({"old"}))


def test_a_first_recovery_key_exposes_nothing() -> None:
    installation = follow_without("replace_recovery_key", later=True)
    assert not installation.list_kinds(first_backup=next(installation.clock))


def test_modules_that_the_intruder_never_had_need_no_replacement() -> None:
    installation = follow_without("replace_modules")
    assert not installation.list_kinds(
        unexposed_ids=frozenset(module.hex() for module in installation.state.members_by_id)
    )


def test_on_kubernetes_only_the_link_keys_stay() -> None:
    installation = follow_without("replace_services")
    installation._add_operator(Permission.LINK, 0)  # noqa: SLF001
    secrets = installation.decide(has_fixed_link_keys=True).secrets
    assert [secret.name for secret in secrets if not secret.is_replaceable] == ["link-0"]
