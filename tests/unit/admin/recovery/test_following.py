"""A rehearsal spends nothing on the recovery medium, and the medium still forgets nothing that it has learned."""

import shutil
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common.writer import includes_root_secrets
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.recovery import commands
from keystead.admin.recovery.commands import RecoveryMemberFiles
from keystead.admin.recovery.drill import load_key_opener
from keystead.admin.recovery.member import create_recovery_member, load_recovery_member
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state import copy_mark
from keystead.backup.state.restored_version import record_restored_version
from keystead.core.domain import change_request as changes
from keystead.core.domain import promise
from keystead.core.domain.backup_secrets import has_recovery_member
from keystead.core.domain.domain_token import decode_body, hash_token
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.core.domain.quorum import OperatorThreshold, RequestKind, RuleForRequestKind
from keystead.core.domain.recovery import plan_next_disaster_recovery_step
from keystead.core.domain.state import MemberRole, Operator, Permission
from keystead.core.protocols.module_session.messages import decode_reply
from keystead.errors import ForbiddenError
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.service_names import read_module_list
from keystead.host.system import HostClock, HostDisk
from keystead.output.printing import print_result
from keystead.persistence.domain.domain_directory import DomainTokenFiles, delete_pruned_files
from keystead.persistence.engines import sqlite
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import root_slot, store
from tests.simulators.bounded_domain import SWITCH
from tests.unit.admin.recovery.domain_with_member import RecoverySetup, make_passphrase

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000


@dataclass
class Team:
    """The operators of the original installation, who restore copies of it and use the medium there."""

    setup: RecoverySetup
    medium: RecoveryMemberFiles
    original: Path
    expires: int = field(default_factory=lambda: HostClock().now() + DAY_MS)
    """The expiry of the last request."""

    def restore(self, name, source=None):
        data = self.original / name
        shutil.copytree((source or self.original) / "domain", data / "domain")
        for directory in ("coordinator", "module-2"):
            (data / directory).mkdir()
        self.initialize(data)
        record_restored_version(data)
        copy_mark.mark_as_restored(data)
        return data

    def initialize(self, data):
        domain = self.setup.domain.state.domain.hex()
        installation = Installation(account_id="123456789012", region="us-east-1", domain=domain)
        DataDirectory(data).complete_initialization(installation)
        sqlite.upgrade(data / "repository.sqlite")

    def approve(self, data, change, signer="officer"):
        domain, self.expires = read(data), self.expires + 1
        nonce = SystemRandomness().generate_bytes(16)
        request = changes.CODEC.encode(changes.ChangeRequest(domain.domain, domain.hash, change, self.expires, nonce))
        operator, key = self.setup.domain.operators[signer], self.setup.domain.keys[signer]
        approved = changes.ApprovedRequest(request, (changes.sign_request(request, operator.id, key),))
        return changes.APPROVED_REQUEST_CODEC.encode(approved)

    def begin(self, data, signer="officer"):
        state = read(data).state
        modules = commands.create_replacements_for_lost_modules(data, state)
        change = plan_next_disaster_recovery_step(state, self.setup.member, modules)
        (data / "approved").write_bytes(self.approve(data, change, signer))

    def finish(self, data, *, yes=False):
        print_result(commands.finish_recovery(data, data / "approved", replace(self.medium, yes=yes)))

    def recover(self, data, *, yes=False, max_requests=3):
        for _ in range(max_requests):
            if "module-3" not in read_module_list(data):
                self.begin(data)
                self.finish(data, yes=yes)
        return data

    def change(self, data, change):
        """Install a change that the quorum has signed, at the original's modules or at the recovered ones."""
        approved = self.approve(data, change)
        if data == self.original:
            self.setup.install(approved)
            return
        modules, now = open_new_modules(data), HostClock().now()
        token = next(iter(modules.values())).build_next_token(approved, now)
        promises = {name: one.promise_to_install_domain_token(token, None, now) for name, one in modules.items()}
        get_files(data).write_installed_domain_token(decode_body(token).state.version, token, promises)

    def fork(self, data, change):
        """Install a change in a copy alone, as copies of the original's modules would."""
        domain = self.setup.domain
        token, promises = domain.propose(change), {}
        for host in domain.hosts:
            identity = host.module.identity
            signed = promise.sign_promise_to_install_domain_token(
                domain.state.domain, domain.hash, hash_token(token), identity.id, identity.signing
            )
            promises[identity.id] = promise.PROMISE_CODEC.encode(signed)
        get_files(data).write_installed_domain_token(domain.state.version + 1, token, promises)

    def mark_offline(self, data):
        members = [self.setup.member if one.id == self.setup.member.id else one for one in read(data).state.members]
        self.change(data, changes.RecoverDomain(tuple(members)))

    def run(self, command, data, *, yes=False):
        output = self.original / "response"
        output.unlink(missing_ok=True)
        print_result(command(replace(self.medium, yes=yes), DomainDocumentLocation(data=data), output))
        return decode_reply(output.read_bytes()).response

    def offer(self, data, *, yes=False):
        return self.run(commands.write_offer, data, yes=yes).offer

    def attest(self, data, *, yes=False):
        return self.run(commands.write_destruction_confirmation, data, yes=yes).attestation

    def rotate(self):
        retired = self.setup.domain.state.newest_key_id
        self.setup.change(changes.AddDomainKey())
        self.setup.change(changes.RetireDomainKey(retired))
        self.setup.change(changes.DropDomainKey(retired, self.setup.domain.collect_offers(retired), ()))
        delete_pruned_files(self.setup.disk, self.setup.domain.state)

    def require_attributes(self):
        """Make every recovery take three requests."""
        attributes = ("place=frankfurt",)
        parties = tuple(ModuleOrOperatorAttributes(one.id, attributes) for one in self.setup.domain.state.members)
        self.setup.change(changes.ReplaceDomainAttributes(DomainAttributes(attributes, (), parties)))

    def require_recovered(self, data):
        """Check that the new modules have the original's domain keys."""
        for module in open_new_modules(data).values():
            assert set(module.installed_domain.keys) == {key.id for key in self.setup.domain.state.domain_keys}

    def require_refusal(self, match, step, *arguments, **options):
        """Check that a step is refused, and leaves the medium as it was."""
        before = (self.medium.directory / "module.sealed").read_bytes()
        with pytest.raises(ForbiddenError, match=match):
            step(*arguments, **options)
        assert (self.medium.directory / "module.sealed").read_bytes() == before


def read(data):
    return read_domain(DomainDocumentLocation(data=data))


def get_files(data):
    return DomainTokenFiles(HostDisk(data / "domain", public=True))


def open_new_modules(data):
    domain, randomness, modules = read(data), SystemRandomness(), {}
    for name in ("module-3", "module-4"):
        disk = HostDisk(data / name)
        state = store.open_state_store(root_slot.RootSecretsInFiles(disk, randomness), disk, randomness)
        module = modules[state.identity.id] = Membership(state, lambda: domain.domain, randomness, lambda _: None)
        module.install_stored_token()
        module.install_genesis_document(domain.genesis)
        for before, token in domain.iter_verified_tokens():
            if token.state.version > module.installed_domain.state.version:
                promises = domain.read_promises_to_install_token(before, token)
                module.install_token(token.encoded, promises, b"", HostClock().now(), token.base)
    return modules


@pytest.fixture
def team(recovery_setup, medium, tmp_path):
    team = Team(recovery_setup, medium, tmp_path)
    team.initialize(tmp_path)
    return team


@pytest.mark.parametrize("requests", [0, 1, 2, 3], ids=["one request", "1 of 3", "2 of 3", "3 of 3"])
@pytest.mark.parametrize("rotations", [0, 3], ids=["same version", "pruned"])
def test_the_medium_recovers_the_domain_after_a_rehearsal(team, requests, rotations):
    team.setup.change(SWITCH)
    if requests:
        team.require_attributes()
    team.rotate()
    learned_version = team.setup.domain.state.version
    team.recover(team.restore("rehearsal"), max_requests=requests or 1)
    for _ in range(rotations):
        team.rotate()
    assert (team.setup.documents.read_domain_token(learned_version) is None) == bool(rotations)

    real = team.restore("real")
    team.require_refusal("did not confirm this: Are the modules .* gone", team.recover, real)
    team.require_recovered(team.recover(real, yes=True))


@pytest.mark.parametrize("requests", [1, 3])
def test_a_drill_uses_a_rehearsed_medium_without_a_question_or_a_change(team, requests):
    if requests > 1:
        team.require_attributes()
    team.recover(team.restore("rehearsal"))
    team.setup.change(changes.AddDomainKey())
    before = (team.medium.directory / "module.sealed").read_bytes()
    open_keys = load_key_opener(team.medium.directory, team.medium.passphrase_file, None)
    assert open_keys(team.original, read(team.original)).proof == "proved"
    assert (team.medium.directory / "module.sealed").read_bytes() == before


def test_the_question_names_the_modules_that_must_be_gone(team, capsys):
    rehearsal = team.recover(team.restore("rehearsal"))
    team.require_refusal("did not confirm", team.recover, team.restore("real"))
    printed = capsys.readouterr().err
    assert all(module.hex()[:8] in printed for module in open_new_modules(rehearsal))


def test_a_recovery_that_was_only_promised_is_set_aside(team, monkeypatch):
    failed = team.restore("failed")
    with monkeypatch.context() as patch:
        patch.setattr(DomainTokenFiles, "write_installed_domain_token", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            team.recover(failed)
    real = team.restore("real")
    team.require_refusal("did not confirm", team.recover, real)
    team.require_recovered(team.recover(real, yes=True))


def test_an_interrupted_recovery_continues_without_a_question(team, monkeypatch):
    data = team.restore("real")
    with monkeypatch.context() as patch:
        patch.setattr(DomainTokenFiles, "write_installed_domain_token", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            team.recover(data)
    team.finish(data)
    team.require_recovered(data)


def test_no_request_is_applied_twice(team):
    first = team.restore("first")
    team.begin(first)
    clone = shutil.copytree(first, first.with_name("clone"))
    team.finish(first)
    team.require_refusal("needs a new request", team.finish, clone, yes=True)
    team.recover(team.restore("second"), yes=True)
    team.require_refusal("needs a new request", team.finish, clone, yes=True)


def test_the_requests_of_one_recovery_expire_in_order(team):
    """Otherwise the first request would count as new after the last one."""
    team.require_attributes()
    team.expires += 30 * DAY_MS
    data = team.recover(team.restore("real"), max_requests=1)
    team.expires -= 30 * DAY_MS
    team.require_refusal("recovery begin --expires 31d", team.recover, data)


def test_only_a_valid_request_of_the_quorum_sets_a_recovery_aside(team):
    team.expires -= 3 * DAY_MS
    expired = team.restore("expired")
    team.begin(expired)
    team.expires += 3 * DAY_MS
    team.recover(team.restore("rehearsal"))
    team.require_refusal("has expired", team.finish, expired, yes=True)
    unapproved = team.restore("unapproved")
    team.begin(unapproved, signer="carrier")
    team.require_refusal("not allowed to approve", team.finish, unapproved, yes=True)


@pytest.mark.parametrize("has_three_requests", [False, True])
def test_the_medium_returns_neither_to_an_older_version_nor_to_another_branch(team, has_three_requests):
    if has_three_requests:
        team.require_attributes()
    older, other_branch = team.restore("older"), team.restore("other")
    team.fork(other_branch, changes.AddDomainKey())
    record_restored_version(other_branch)  # as if from the backup of that copy
    team.setup.change(changes.AddDomainKey())
    team.recover(team.restore("rehearsal"))
    team.require_refusal("is older than", team.recover, older, yes=True)
    team.require_refusal("followed another copy", team.recover, other_branch, yes=True)
    copy_mark.take_over(older)
    team.require_refusal("is older than", team.offer, older)


def test_a_recovery_is_final_once_the_medium_has_followed_its_modules(team):
    real = team.recover(team.restore("real"))
    team.mark_offline(real)
    copy_mark.take_over(real)
    team.require_refusal("did not confirm this: Was that recovery real", team.offer, real)
    team.require_refusal("did not confirm this: Was that recovery real", team.attest, real)
    team.attest(real, yes=True)
    team.offer(real)
    team.require_refusal("is older than", team.recover, team.restore("from before"), yes=True)


def test_a_rehearsals_own_backup_does_not_make_it_final_unasked(team):
    rehearsal = team.recover(team.restore("rehearsal"))
    team.mark_offline(rehearsal)
    second = team.restore("second", rehearsal)
    team.begin(second)
    team.require_refusal("Was that recovery real", team.finish, second)


def test_the_member_is_not_renewed_in_a_copy(team):
    copy = team.restore("copy")
    team.require_refusal("this data was restored.*keystead take-over", team.offer, copy, yes=True)
    team.require_refusal("this data was restored.*keystead take-over", team.attest, copy, yes=True)
    source = DomainDocumentLocation(data=team.original, directory=copy / "domain", domain=read(copy).domain.hex())
    team.require_refusal("was restored", commands.write_offer, team.medium, source, copy / "offer")


def test_a_user_who_may_not_see_the_mark_of_a_copy_is_asked(team, monkeypatch):
    copy = team.restore("copy")
    hidden = copy / "coordinator"
    (hidden / copy_mark.PLACE_FILE).unlink()  # permissions would not stop tests that run as root
    monkeypatch.setattr(copy_mark.os, "access", lambda path, _: path != hidden)
    team.require_refusal("did not confirm this: Is this the original", team.offer, copy)
    team.require_refusal("did not confirm this: Is this the original", team.attest, copy)


def test_only_the_published_place_spares_such_a_user_the_question(team, monkeypatch):
    monkeypatch.setattr(copy_mark.os, "access", lambda path, _: not str(path).endswith("coordinator"))
    data = team.restore("successor")
    copy_mark.publish_place(data / "coordinator", data / "domain")
    assert copy_mark.is_hidden(data)
    copy_mark.take_over(data)
    team.offer(data)
    assert copy_mark.is_hidden(shutil.copytree(data, data.with_name("moved")))
    copy_mark.mark_as_restored(data)
    assert copy_mark.is_hidden(data)


def test_repeating_make_follows_nothing(team):
    rehearsal = team.recover(team.restore("rehearsal"))
    team.mark_offline(rehearsal)
    team.run(commands.create_offline_recovery_member, rehearsal)
    team.require_recovered(team.recover(team.restore("real"), yes=True))


def test_changes_that_a_copy_has_made_are_not_followed_unasked(team):
    copy = team.restore("copy")
    team.fork(copy, changes.AddDomainKey())
    team.require_refusal("did not confirm this: Is the original gone", team.recover, copy)
    assert read_module_list(team.recover(copy, yes=True)) == ("module-3", "module-4")


def test_a_second_medium_does_not_follow_its_removal_by_a_rehearsal(team):
    other = team.original / "other medium"
    with create_recovery_member(other, team.setup.view, make_passphrase()) as member:
        entry = replace(team.setup.make_member_entry(member, MemberRole.RECOVERY), name="second")
    team.setup.change(changes.AddMember(entry))
    rehearsal = team.recover(team.restore("rehearsal"))
    team.medium = replace(team.medium, directory=other)
    team.require_refusal("is not a member in version", team.finish, rehearsal, yes=True)


def test_the_original_renews_the_member_after_a_rehearsal(team):
    before_renewal = team.restore("before")
    team.recover(team.restore("rehearsal"))
    offer = team.offer(team.original)
    assert team.offer(team.original) == offer
    team.change(team.original, changes.RenewSealingKey(offer))
    team.require_refusal("did not confirm this: Are the modules", team.attest, team.original)
    team.change(team.original, changes.MarkSealingKeysDestroyed(team.attest(team.original, yes=True)))

    with (
        load_recovery_member(team.medium.directory, team.setup.view, make_passphrase()) as member,
        pytest.raises(ForbiddenError, match="older copy"),
    ):
        member.require_sealing_key_of(read(before_renewal).state)
    team.require_refusal("is older than", team.recover, before_renewal, yes=True)
    team.setup.member = team.setup.domain.state.find_member(team.setup.member.id)
    team.require_recovered(team.recover(team.restore("real")))


def test_a_rehearsal_between_offer_and_attest_keeps_the_offered_key(team):
    backup = team.restore("backup")
    team.change(team.original, changes.RenewSealingKey(team.offer(team.original)))
    team.recover(backup)
    team.require_refusal("the quorum has not changed this domain since", team.offer, team.original, yes=True)
    team.require_refusal("domain request .*--expires 7d add-domain-key", team.attest, team.original, yes=True)
    team.change(team.original, changes.AddDomainKey())
    team.change(team.original, changes.MarkSealingKeysDestroyed(team.attest(team.original, yes=True)))


def test_an_automatic_rotation_sets_no_recovery_aside(team):
    """The lost modules and their coordinator may still be running somewhere."""
    domain = team.setup.domain
    key = domain.keys["rotator"] = OperatorKey.generate(domain.randomness, "rotator")
    rotator = domain.operators["rotator"] = Operator.from_public_key(
        "rotator", key.public_key, frozenset({Permission.GOVERN})
    )
    either = tuple(sorted((rotator.id, domain.operators["officer"].id)))
    routine = RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, OperatorThreshold(1, either))
    team.setup.change(changes.AddOperator(rotator))
    team.setup.change(changes.ReplaceQuorumRules(replace(domain.state.rules, routine=(routine,))))
    team.recover(team.restore("real"))
    team.setup.install(team.approve(team.original, changes.AddDomainKey(), signer="rotator"))
    team.require_refusal("the quorum has not changed", team.attest, team.original, yes=True)


def test_backups_omit_the_root_secrets_while_a_recovery_has_left_the_member_active(team):
    data = team.recover(team.restore("recovered"))
    assert not has_recovery_member(read(data).state)
    assert not includes_root_secrets(WriterKeys(), data)
    assert includes_root_secrets(WriterKeys(root_secrets=True), data)
