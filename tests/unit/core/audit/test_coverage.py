"""Gaps in what the real archiver has stored, as the writer's host, another host and an auditor see them."""

import asyncio
import json
import random  # noqa: TID251 - seeded histories
import re
import shlex
import shutil
from itertools import chain

import pytest

from keystead.bootstrap.archiver import open_archive
from keystead.cli.app import run_cli
from keystead.core.audit.archiving import TrailStatus
from keystead.core.audit.reading import TrailReader
from keystead.core.domain.quorum import QuorumRules
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk, HostLog
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.services.archiver.archiver import ArchivedTrail
from tests.effort import choose_repetitions
from tests.simulators.audit_trails import ACCOUNT, REGION, make_audit_block, resume_trail, write_audit_file
from tests.simulators.parties import Parties, make_module_identity, make_person, make_quorum_rule

ADA = make_person("ada")
PARTIES = Parties([ADA], ("module-1", "module-2"), QuorumRules(make_quorum_rule(1, ADA)))
DOMAIN = PARTIES.state.domain.hex()
WRITER = make_module_identity("module-1").id.hex()
PEER = make_module_identity("module-2").id.hex()
PRUNED = "--allow-missing-start"


class Site:
    """Module 1 runs on ``host`` and is archived. Module 2 runs on ``peer``."""

    def __init__(self, root, capsys):
        self.root, self.capsys = root, capsys
        self.local, self.archive = root / "host/module-1/audit", root / "archive"
        self.documents = ("--domain-directory", root / "host/domain", "--domain", DOMAIN)
        self.archive.mkdir()
        for data in (root / "host", root / "peer"):
            publish_genesis_document(HostDisk(data / "domain", public=True), PARTIES.genesis)
            DataDirectory(data).complete_initialization(Installation(account_id=ACCOUNT, region=REGION, domain=DOMAIN))
        write_audit_file(root / "peer/module-2/audit", make_audit_block(0), by="module-2")
        self.files = []
        """For each file ever written: its number, and its path in the archive if it got there."""
        self.restore()

    def restore(self, kept=0):
        for file in self.local.glob("*.log"):
            if int(file.stem) > kept:
                file.unlink()
        (self.local.parent / ".audit.acknowledged.json").unlink(missing_ok=True)
        self.number = kept
        self.restart_archiver()

    def restart_archiver(self):
        self.archiver = ArchivedTrail(open_archive(str(self.archive)), self, lambda *_, **__: None, compress=False)

    async def read(self, number):
        return HostDisk(self.local).read(f"{number}.log") or b""

    def play(self, steps, first=1):
        """``w`` writes and archives a file, ``x`` loses one before it is archived, and ``r`` restores the host."""
        for step in steps:
            if step == "r":
                self.restore()
                continue
            self.number += 1
            write_audit_file(self.local, make_audit_block(len(self.files) + 1))
            if self.files and self.files[-1][1] is None:
                (self.local / f"{self.number - 1}.log").unlink()
            before = set(self.archive.glob("*/*.log"))
            if step == "w":
                status = TrailStatus(bytes.fromhex(WRITER), first, self.number, due=False)
                asyncio.run(self.archiver.process_audit_files(status))
            self.files.append((self.number, max(set(self.archive.glob("*/*.log")) - before, default=None)))

    def delete(self, *positions):
        for position in positions:
            self.files[position - 1][1].unlink()

    def run(self, *words, on="auditor"):
        status = run_cli(["audit", *map(str, words), "--data", str(self.root / on)])
        self.output, self.errors = self.capsys.readouterr()
        return status

    def verify(self, *options, on="auditor"):
        """The auditor has the domain's documents, and knows that module 2 is not archived. All know of each restore."""
        known = (*self.documents, "--accept-break", f"{PEER}:all") if on == "auditor" else ()
        words = ("verify", "--archive", self.archive, *known, *options)
        status = self.run(*words, on=on)
        restores = re.findall(r"restored or reverted then, add (--accept-break) (\S+),", self.errors)
        return self.run(*words, *chain.from_iterable(restores), on=on) if restores else status

    def read_advised_options(self):
        return shlex.split(self.errors.partition("then add ")[2])


@pytest.fixture
def site(tmp_path, capsys):
    return Site(tmp_path, capsys)


def test_an_auditor_accepts_exactly_the_named_break(site):
    site.play("wwxww")
    assert site.verify(PRUNED, "--json") == 1
    assert [report["breaks"] for report in json.loads(site.output)] == [[], [[3, 3]]]
    accept = site.read_advised_options()
    assert site.verify(*accept) == 0
    assert f"file 3 missing or damaged, acknowledged ({WRITER}-2:3)" in site.output
    assert site.verify("--accept-break", f"{WRITER}:3") == 1
    site.delete(2)
    assert site.verify(PRUNED, *accept) == 1


@pytest.mark.parametrize("name", ["", "a", "a:0", "a:3-2", "a:1-", ":1"])
def test_a_malformed_break_is_refused(site, name):
    assert site.verify("--accept-break", name) == 2


@pytest.mark.parametrize("host", ["host", "peer"])
def test_the_advised_acknowledgement_holds_only_for_its_archive(site, host):
    site.play("wwwww")
    site.delete(1, 3)
    for number in (1, 2, 3):
        (site.local / f"{number}.log").unlink()
    assert site.verify(PRUNED, on=host) == 1
    assert run_cli(shlex.split(site.errors.partition("then run keystead ")[2])) == 0
    assert site.verify(PRUNED, on=host) == 0
    assert site.run("show", "--archive", site.archive, on=host) == 6
    assert "may be missing: files were removed or damaged" in site.errors
    assert site.verify(on=host) == 1
    site.archive = shutil.copytree(site.archive, site.root / "second")
    assert site.verify(PRUNED, on=host) == 1


def test_a_loss_on_the_host_excuses_only_what_was_never_archived(site):
    site.play("wwwxw")
    (site.local / "2.log").unlink()
    assert site.run("verify", "--acknowledge", on="host") == site.verify(on="host") == 0
    site.delete(2)
    assert site.verify(PRUNED, on="host") == 1


def test_files_that_were_deleted_by_hand_must_stay_in_the_archive(site):
    site.play("wwww")
    for number in (1, 2):
        (site.local / f"{number}.log").unlink()
    (site.local.parent / ".audit.acknowledged.json").write_text('{"files": [[1, 2]]}')
    site.delete(1)
    assert (site.verify(on="host"), site.verify(PRUNED, on="host")) == (1, 0)


@pytest.mark.parametrize("lost", [(2,), (1, 2)])
def test_an_acknowledgement_does_not_excuse_a_later_loss_at_the_end_of_the_archive(site, lost):
    site.play("ww")
    log = HostLog(site.local)
    writer = resume_trail(log, make_module_identity("module-1").signing)
    writer.record(make_audit_block(3))
    writer.sign()
    for number in (1, 2):
        writer.read(number, 0, 1)  # as the archiver does
        (site.local / f"{number}.log").unlink()
        writer.inspect()
    log.close()
    assert site.run("verify", "--acknowledge", on="host") == site.verify(on="host") == 0

    other = (site.root / "peer/module-2/audit/1.log").read_bytes()
    open_archive(str(site.archive)).store(PEER, 1, other)
    site.delete(*lost)
    assert site.run("verify", on="host") == 0
    assert site.verify(PRUNED, on="host") == 1, site.errors
    assert run_cli(shlex.split(site.errors.partition("then run keystead ")[2])) == 0
    assert site.verify(PRUNED, on="host") == 0

    site.number = 3
    site.restart_archiver()
    site.play("w", first=3)
    assert site.verify(PRUNED, on="host") == 0


def test_an_acknowledgement_does_not_reach_back_before_a_restore(site):
    site.play("wxwrwxw")
    assert site.run("verify", "--acknowledge", on="host") == 0
    assert site.verify(PRUNED, on="host") == 1


def test_a_whole_directory_cannot_vanish_between_two_others(site):
    site.play("wrwrw")
    shutil.rmtree(site.archive / f"{WRITER}-2")
    assert site.verify(PRUNED) == 1
    assert site.verify(*site.read_advised_options()) == 0
    shutil.rmtree(site.archive / WRITER)
    assert (site.verify(), site.verify(PRUNED)) == (1, 0)


def test_another_writer_cannot_fill_a_directory(site):
    site.play("wrw")
    shutil.copy(site.root / "peer/module-2/audit/1.log", site.files[1][1])
    assert site.verify(PRUNED) == 1


def test_a_revert_to_a_snapshot_leaves_only_the_gap_after_the_last_archived_file(site):
    site.play("wwwww")
    site.restore(kept=3)
    site.play("w", first=2)
    assert site.verify() == site.verify(on="host") == 0
    assert site.run("show", "--archive", site.archive) == 6
    assert site.run("show", "--archive", site.archive, "--until", "2027-01-15T08:00:04Z") == 0
    site.delete(1, 2, 3)
    assert (site.verify(), site.verify(PRUNED)) == (1, 0)


def remove_signature(file):
    reader, content = TrailReader(), file.read_bytes()
    list(reader.read(content[:-100]))
    file.write_bytes(content[: reader.end])


def test_an_accepted_break_does_not_cover_unsigned_records_before_it(site):
    site.play("wxw")
    remove_signature(site.files[0][1])
    assert site.verify("--accept-break", f"{WRITER}-2:2") == 1


def test_a_directory_must_continue_the_hash_chain_of_the_one_before(site):
    site.play("wrww")
    site.delete(2)
    assert site.verify(PRUNED) == 1


def test_copies_of_one_trail_are_compared_with_each_other(site):
    site.play("wxw")
    assert site.run("verify", PRUNED, "--trail", site.archive / f"{WRITER}-2", "--trail", site.archive / WRITER) == 1


@pytest.mark.parametrize("steps", ["wxw", "wwwrxw"])
def test_a_search_does_not_pass_over_a_gap_in_silence(site, steps):
    site.play(steps)
    assert site.run("show", "--archive", site.archive) == 6
    assert "pruned or lost" in site.errors


@pytest.mark.parametrize(
    ("option", "second", "status"), [("until", 1, 0), ("until", 3, 6), ("since", 3, 6), ("since", 5, 0)]
)
def test_a_gap_counts_only_in_the_period_of_a_search(site, option, second, status):
    site.play("wwxww")
    assert site.run("show", "--archive", site.archive, f"--{option}", f"2027-01-15T08:00:0{second}Z") == status


def test_an_auditor_without_the_documents_gets_a_partial_result(site):
    site.play("w")
    assert site.run("verify", "--archive", site.archive) == 6
    assert "the signers were not checked" in site.errors


def test_a_member_without_a_trail_is_listed_and_is_no_failure_once_it_is_accepted(site):
    site.play("w")
    assert site.run("verify", "--archive", site.archive, *site.documents) == 6
    assert f"add --accept-break {PEER}:all" in site.errors
    assert site.verify() == 0
    assert "module-2: no trail" in site.errors
    assert "module-1: no trail" not in site.errors
    assert site.verify("--json") == 0
    (report,) = json.loads(site.output)
    assert any(f"module-2: no trail of {writer}" in site.errors for writer in report["absent_writers"])


def list_losses(files):
    """Return the positions of all absent files, of those that a later file reveals, and of the oldest ones."""
    present = {index for index, (_, path) in enumerate(files) if path and path.exists()}
    absent = set(range(len(files))) - present
    revealed = {index for index in absent for later in present if 0 < later - index < files[later][0]}
    emptied = {index for index in absent if (path := files[index][1]) and not any(path.parent.glob("*"))}
    return absent, revealed | emptied, set(range(min(present)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(choose_repetitions(3, 150)))
def test_random_histories_pass_only_if_every_loss_is_excused(site, seed):
    dice = random.Random(seed)
    site.play("ww")
    excused, accept = set(), []
    for _ in range(12):
        older = [path for _, path in site.files[:-1] if path and path.exists()]
        action = dice.choice(["w", "ww", "xw", "rw", "prune", "delete", "excuse"])
        if action == "excuse":
            site.verify(PRUNED)
            accept = site.read_advised_options()
            assert site.verify(PRUNED, *accept) == site.verify(PRUNED, "--acknowledge", on="peer") == 0
            _, revealed, oldest = list_losses(site.files)
            excused = revealed - oldest
        elif action not in {"prune", "delete"}:
            site.play(action)
        elif older:
            file = older[0] if action == "prune" else dice.choice(older)
            file.unlink()
            if not any(file.parent.iterdir()) and dice.random() < 0.5:
                file.parent.rmdir()  # as in a bucket
        absent, revealed, oldest = list_losses(site.files)
        options, allowed = dice.choice([([], excused), ([PRUNED], excused | oldest)])
        results = {site.verify(*options, *accept), site.verify(*options, on="peer")}
        if revealed - allowed:
            assert results == {1}
        elif absent <= allowed:
            assert results == {0}
