"""Restores one region: chooses among its histories, and compares the result with all that is known of the region."""

from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from itertools import chain, groupby
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from keystead.admin.backup.common import stored_objects, unreadable, ways
from keystead.admin.backup.common.predecessors import record_predecessors
from keystead.admin.backup.common.proof import ProofResult, describe_failed_test, prove_backup
from keystead.admin.backup.common.survey import Stream, Survey, find_surrounding_target, is_single_file
from keystead.admin.backup.restore import contents, earlier_backups, peers, summaries
from keystead.admin.backup.restore.options import RestoreOptions, UnusableBackupsError
from keystead.admin.backup.restore.report import RestoreReport
from keystead.admin.backup.restore.revoked_access import remove_revoked_access
from keystead.admin.backup.restore.unpacking import Candidate, Evidence, Outcome, Unpacker
from keystead.backup.full.recovery_keys import compute_fingerprint
from keystead.core.backup import histories, job_names
from keystead.core.backup.catalog import Proof
from keystead.core.backup.histories import HostHistory, HostSettings
from keystead.core.backup.inventory import Inventory, Omissions, RestoredKeys, list_parts
from keystead.core.backup.last_backups import ROOT_SECRETS, BackupSecrets
from keystead.core.backup.ways_back import WayBack, has_dependable_way
from keystead.errors import UsageError
from keystead.host.data_directory import DOMAIN_DIRECTORY, SQLITE_FILE
from keystead.host.system import HostDisk
from keystead.output.formatting import format_time
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.spilling_map import spill_beside

_MAX_DIFFERENCES_SHOWN: Final = 10
"""For each history to choose from. The restore that follows names all of them."""


class HostKnowledge(msgspec.Struct, frozen=True):
    """What an installation itself knows about one of its regions."""

    inventories: Sequence[Inventory] = ()
    settings: HostSettings = HostSettings()
    uploaded: dict[str, int] = {}
    """The last segment that it has stored in this target, by stream."""
    is_expected: bool = True
    """False if the target does not get every change at once, and so is bound to lack the latest ones."""


class _Comparison(NamedTuple):
    missing: list[str]
    left_out: list[str]
    """What an operator has given up."""
    revocations: list[str]
    """Those changes of either kind that had removed somebody."""


class RegionRestore:
    """One attempt to restore one domain. Its methods raise OperatorError, and OSError if a local disk is full."""

    def __init__(
        self, survey: Survey, domain: str, options: RestoreOptions, unpacker: Unpacker, surroundings: Survey
    ) -> None:
        """Unpack the region's histories. ``surroundings`` has streams that are only compared with."""
        self._survey = survey
        self._options = options
        self._unpacker = unpacker
        self._streams = [stream for stream in survey.streams if stream.newest.domain == domain]
        self._selected = options.select_backups(self._streams)
        self._is_named = any(options.is_named(backups[0]) for backups in self._selected.values())
        self._candidates = self._restore_candidates()
        self._compared = [*self._streams, *(one for one in surroundings.streams if one.newest.domain == domain)]
        self._unopened = [*survey.list_unopened_backups(domain), *surroundings.list_unopened_backups(domain)]
        self._evidence = [found for stream in self._compared for found in unpacker.collect_evidence(stream)]
        self._known = [found.inventory for found in self._evidence]
        self._proofs: dict[str, ProofResult] = {}
        self._streams_ahead: set[str] = set()
        """The IDs of the streams that have users, key stores or a domain which the result lacks, or may lack."""

    @property
    def has_backup(self) -> bool:
        """Whether any backup of the region is intact."""
        return bool(self._candidates)

    def _restore_candidates(self) -> dict[str, Candidate]:
        """Restore each stream, except those that an operator has left behind for a usable one."""
        candidates: dict[str, Candidate] = {}
        # A host inherits the predecessors of its own, so successors come first.
        for stream in sorted(self._streams, key=lambda stream: -len(stream.newest.predecessors)):
            successors = [found.stream for found in candidates.values() if found.stream.epoch != stream.epoch]
            if stream.last_number <= unreadable.merge_predecessors(successors).get(stream.id, -1):
                continue
            if candidate := self._unpacker.restore(stream, self._selected.get(stream.id, [])):
                candidates[stream.id] = candidate
        return candidates

    def choose(self) -> Candidate:
        """Return the history that has all that the others have; raises UsageError if there is none."""
        if not self._candidates:
            damage = "; ".join(f"{path}: {reason}" for path, reason in self._unpacker.damaged.items())
            raise UnusableBackupsError(f"every backup is damaged: {damage}", "use another copy of the target")
        flawed = []
        for candidate in self._list_complete_candidates():
            proof = self._prove(candidate)
            if proof.proof is not Proof.FAILED and not _describe_renewed_modules(candidate, proof):
                return candidate
            flawed.append(candidate)
        if not flawed:
            raise self._ask_for_choice(self._histories)
        return min(flawed, key=lambda candidate: self._prove(candidate).proof is Proof.FAILED)

    def _list_complete_candidates(self) -> Iterator[Candidate]:
        """Yield each candidate that can replace all others once it has caught up with its peers, the best first."""
        histories_before = list(self._histories.items()) if len(self._candidates) > 1 else []
        selected = [stream for stream in self._streams if stream.id in self._selected]
        for own in sorted(self._candidates.values(), key=partial(_rank_candidate, selected)):
            candidate = peers.catch_up(own, selected, self._options.source)
            # Catching up must not have cost the candidate anything of its own either.
            others = [other for name, other in histories_before if name != own.stream.id or candidate is not own]
            if not others or all(map(partial(histories.can_replace, self._build_history(candidate)), others)):
                yield candidate

    @cached_property
    def _histories(self) -> dict[str, HostHistory]:
        """The data that each stream restores by itself. Read this before a candidate catches up."""
        return {name: self._build_history(candidate) for name, candidate in self._candidates.items()}

    def _prove(self, candidate: Candidate) -> ProofResult:
        name = candidate.stream.id
        if name not in self._proofs:
            domain = candidate.summary.manifest.domain
            self._proofs[name] = prove_backup(candidate.scratch.directory, domain, dialog=self._unpacker.dialog)
        return self._proofs[name]

    def _build_history(self, candidate: Candidate) -> HostHistory:
        stream = candidate.stream
        recorded = [other.newest.predecessors.get(stream.id, stream.last_number) for other in self._streams]
        # A host that has adopted its database stays in the epoch of its predecessor, and so continues those files.
        is_restored_host = stream.directory is None and stream.id in stream.newest.predecessors
        predecessors = stream.newest.predecessors
        return HostHistory(
            stream.id,
            RestoredKeys(candidate.inventories[0], self._known, spill_beside(candidate.scratch.database)),
            contents.read_settings(candidate.scratch.directory),
            ended_predecessors={one.id for one in self._streams if one.last_number <= predecessors.get(one.id, -1)},
            has_outlived_restore=min(recorded) < stream.last_number and not is_restored_host,
        )

    def _ask_for_choice(self, found: dict[str, HostHistory]) -> UsageError:
        choices, differences = [], []
        for stream_id, history in sorted(found.items(), key=lambda item: self._candidates[item[0]].stream.epoch):
            stream = self._candidates[stream_id].stream
            others = [other for other in found.values() if other is not history]
            own = sorted({name for other in others for name in histories.list_differences(other, history)})
            if len(own) > _MAX_DIFFERENCES_SHOWN:
                own[_MAX_DIFFERENCES_SHOWN:] = [f"{len(own) - _MAX_DIFFERENCES_SHOWN} more"]
            differences.append(
                f"only {stream.path} has {', '.join(own)}" if own else f"{stream.path} has no later change"
            )
            choices.append(f"{stream.path} for {_describe_host(stream)} (keys: {len(history.keys.key_ids)})")
        region = self._streams[0].newest.region
        return UsageError(
            f"the target has backups of hosts in {region} that went on separately, as after a test restore",
            f"choose with {'another ' * bool(self._options.backups)}--backup: {'; '.join(choices)}",
            details=tuple(differences),
        )

    def complete(self, result: Candidate, host: HostKnowledge) -> tuple[RestoreReport, Outcome]:
        """Test the chosen history, name what it lacks, and record the other histories as its predecessors."""
        manifest, state, changes = result.summary.manifest, result.summary.state, result.summary.changes
        proof = self._prove(result)
        if proof.proof is not Proof.FAILED:
            proof = self._open_with_member(result, result.scratch.directory) or proof
        included = peers.read_included_segments(result)
        # The host's rows can be ahead of its journal, so they never count as the result's past.
        known = [*self._known, *host.inventories[1:]]
        keys = RestoredKeys(result.inventories[0], known, spill_beside(result.scratch.database), proof.destroyed)
        for (stream, backup), evidence in groupby(self._evidence, lambda found: (found.stream, found.backup)):
            read = partial(self._unpacker.read_material_ids, stream, backup, partial(self._open_with_member, result))
            history = [found.inventory for found in evidence]
            keys.identify_tokens(history, proof.material_ids, read, is_own_past=_is_own_past(result, stream, history))
        read = partial(contents.read_material_ids, self._options.installed.get(manifest.domain), manifest.domain)
        keys.identify_tokens(host.inventories, proof.material_ids, read)
        later = list(self._read_later_settings(result))
        missing, left_out, revocations = self._compare(result, keys, host, later)
        until = self._options.source.until
        is_chosen = self._is_named or until is not None
        closed = unreadable.find_closed_directories(self._survey, result.stream, included, is_chosen=is_chosen)
        unread = [*self._find_unread_changes(result, keys, host, included), *closed.values()]
        if until is not None and (changes is None or changes.keys_until >= until):
            left_out += unread
            unread = []
        dates = contents.read_version_dates(result.scratch.directory / SQLITE_FILE)
        ways_back = ways.find_ways_of_manifest(state, manifest, self._prove(result).proof, dates)
        gaps = [*(f"the result lacks {name}" for name in missing), *unread, *_list_failures(result, proof, ways_back)]
        gaps += _describe_renewed_modules(result, self._prove(result))
        self._record_predecessors(result, list(closed))
        warnings = summaries.list_warnings(result.summary, ways_back)
        if stored_objects.is_own_storage(result.scratch.directory, self._options.source.s3):
            warnings.append(f"warning: {stored_objects.OWN_STORAGE_FINDING.format_line()}")
        left_out += self._describe_ignored_directories(result, list(closed), included)
        self._record_earlier_backups(result, keys, ways_back, has_gaps=bool(gaps))
        # After the comparisons, because a drill must notice a revocation that has not reached the target.
        stores = chain(
            (one.identity_store for one in (host.settings, *later)), self._unpacker.known_users.open_stores()
        )
        still_revoked = remove_revoked_access(result.scratch.directory, stores)
        report = RestoreReport(
            backup=result.backup.path,
            taken=manifest.taken,
            domain=manifest.domain,
            region=result.backup.description.region,
            keys_until=manifest.taken if changes is None else changes.keys_until,
            users_until=manifest.taken if changes is None else changes.users_until,
            key_changes=0 if changes is None else changes.key_changes,
            proof=proof.proof,
            opened_keys=proof.opened_keys,
            opened_with=proof.opened_with,
            external_keys=proof.external_keys,
            suspended_keys=len(proof.closed.suspended) if proof.closed else 0,
            keys_pending_import=proof.keys_pending_import,
            also_needs=ways.describe_needed_secrets(ways_back),
            ways_back=ways_back,
            gaps=gaps,
            left_out=left_out,
            damaged=self._list_newer_damage(result),
            lost_revocations=revocations,
            still_revoked=still_revoked,
            passing_backup=self._find_passing_backup(result),
            warnings=warnings,
            stale_keys=self._list_stale_keys(result, keys, host),
        )
        is_secret_at_fault = proof is not self._prove(result) and not proof.unreadable
        faults = [gap for gap in gaps if not (is_secret_at_fault and gap in describe_failed_test(proof))]
        return report, Outcome(proof, known, [*report.damaged, *faults])

    def _list_stale_keys(self, result: Candidate, keys: RestoredKeys, host: HostKnowledge) -> list[str]:
        # Whichever automatic backup is named, the segments lead to the end of its stream.
        is_chosen = self._is_named and (result.stream.directory is None or len(self._selected) < len(self._streams))
        if host.is_expected or is_chosen or self._is_earlier_state(result):
            return []
        return Omissions(keys.find_omissions(host.inventories[:1]).material).describe()

    def _open_with_member(self, result: Candidate, directory: Path) -> ProofResult | None:
        domain = DomainDirectory(HostDisk(result.scratch.directory / DOMAIN_DIRECTORY), result.summary.state.domain_id)
        return None if self._options.open_keys is None else self._options.open_keys(directory, domain)

    def _find_passing_backup(self, result: Candidate) -> str | None:
        if self._prove(result).proof is not Proof.FAILED:
            return None
        earlier = self._unpacker.find_passing_backup(result.stream, result.backup)
        return None if earlier is None else earlier.path

    def _compare(
        self, result: Candidate, keys: RestoredKeys, host: HostKnowledge, later_settings: Sequence[HostSettings]
    ) -> _Comparison:
        """Return the names of all that the result lacks."""
        is_earlier = self._is_earlier_state(result)
        of_host = []
        own = contents.read_settings(result.scratch.directory)
        settings = histories.list_missing_settings(own, host.settings)
        revocations = set(histories.list_lost_revocations(own, host.settings))
        unread = histories.describe_unread_settings(own, host.settings, "the installation")
        missing = []
        if host.is_expected and not is_earlier:
            of_host = [
                inventory
                for inventory in host.inventories
                if inventory.checkpoint.epoch == host.inventories[0].checkpoint.epoch
            ]
            missing += settings
        everything = keys.find_omissions([*self._known, *host.inventories])
        if not is_earlier and everything.describe():
            missing += keys.find_omissions(chain(self._select_expected(result), of_host)).describe()
        for later in later_settings:
            changes = histories.list_missing_settings(own, later)
            settings += changes
            missing += [] if is_earlier else [name for name in changes if name not in missing]
            revocations.update(histories.list_lost_revocations(own, later))
            unread += histories.describe_unread_settings(own, later, "the target")
        left_out = sorted({*everything.describe(), *settings, *unread} - set(missing))
        return _Comparison(missing, left_out + everything.describe_uncertain(), sorted(revocations))

    def _read_later_settings(self, result: Candidate) -> Iterator[HostSettings]:
        """Yield what the target knows of users and the domain, if the result ends before the target does."""
        summary = result.summary
        end = summary.manifest.taken if summary.changes is None else summary.changes.users_until
        streams = self._compared if self._is_earlier_state(result) else [result.stream] * bool(result.stop_reason)
        for stream in streams:
            for later in self._unpacker.read_settings_after(end, stream):
                own = contents.read_settings(result.scratch.directory)
                if histories.list_missing_settings(own, later) or histories.describe_unread_settings(own, later, ""):
                    self._streams_ahead.add(stream.id)
                yield later

    def _is_earlier_state(self, result: Candidate) -> bool:
        if self._options.source.until is not None or is_single_file(self._options.source):
            return True
        return result.stream.directory is None and self._selected[result.stream.id][0] is not result.stream.backups[0]

    def _select_expected(self, result: Candidate) -> Iterator[Inventory]:
        """Yield what the target knows, except for histories that an operator has rejected, now or earlier."""
        epoch = result.inventories[0].checkpoint.epoch
        recorded = self._merge_predecessors(result)
        for found in self._evidence:
            if found.stream.id in self._selected:
                parts = list_parts([found.inventory])
                yield from (part for part in parts if not _was_rejected(found, part, epoch, recorded))

    def _merge_predecessors(self, result: Candidate) -> dict[str, int]:
        return unreadable.merge_predecessors([one for one in self._streams if one.epoch == result.stream.epoch])

    def _find_unread_changes(
        self, result: Candidate, keys: RestoredKeys, host: HostKnowledge, included: dict[str, int]
    ) -> Iterator[str]:
        recorded = self._merge_predecessors(result)
        for stream in self._streams:
            is_predecessor = stream is not result.stream and stream.last_number <= recorded.get(stream.id, -1)
            if is_predecessor or stream.id not in self._selected:
                continue
            uploaded = host.uploaded.get(stream.id, 0)
            if stream is result.stream or max(stream.last_number, uploaded) > included.get(stream.id, -1):
                yield from unreadable.find_missing_end(self._survey, stream, uploaded)
            yield from self._find_unrestored_changes(result, keys, stream)
        for stream_id in host.uploaded.keys() - {stream.id for stream in self._streams}:
            yield f"the recovery key opens no backup in {stream_id}, which is this host's directory"
        if not self._is_earlier_state(result):
            unusable = self._survey.rejected | self._unpacker.damaged
            yield from unreadable.find_later_job_files(unusable, result.stream, result.backup.description.name)
        yield from _find_rollback(result, self._options.source.until)

    def _find_unrestored_changes(self, result: Candidate, keys: RestoredKeys, stream: Stream) -> Iterator[str]:
        if stream is not result.stream and not peers.has_all_of(result, keys, stream, self._options.source):
            other = self._candidates.get(stream.id)
            if other is None:
                yield f"{stream.path} has no intact full backup, and may have later changes"
            elif (reason := other.stop_reason) and stream.end_time > result.stream.end_time:
                yield f"{stream.path} may have later changes: {reason}"
        backup = self._selected[stream.id][0]
        point = Inventory(checkpoint=backup.description.checkpoint, time=backup.description.taken)
        if stream.directory is not None and backup.path in self._unpacker.damaged and not keys.follows(point):
            yield f"{backup.path} has later changes: {self._unpacker.damaged[backup.path]}"

    def _describe_ignored_directories(
        self, result: Candidate, reported: Sequence[str], included: dict[str, int]
    ) -> Iterator[str]:
        for name in unreadable.find_closed_directories(self._survey, result.stream, included, is_chosen=False):
            if name not in reported:
                yield f"{name}, which {self._survey.closed[name].reason}"
        recorded = self._merge_predecessors(result)
        for stream in self._streams:
            if self._is_named and stream.id not in self._selected and stream.last_number > recorded.get(stream.id, -1):
                for setting in self._list_rejected_settings(result, stream):
                    self._streams_ahead.add(stream.id)
                    yield setting

    def _list_rejected_settings(self, result: Candidate, stream: Stream) -> list[str]:
        other = self._unpacker.restore(stream, list(filter(self._options.is_early_enough, stream.backups)))
        if other is None:
            return [f"any change of users or the domain that only {stream.path} has"]
        own, rejected = (contents.read_settings(found.scratch.directory) for found in (result, other))
        return histories.list_missing_settings(own, rejected)

    def _list_newer_damage(self, result: Candidate) -> list[str]:
        unusable = dict(self._unpacker.damaged)
        if self._options.source.until is None:
            unusable |= self._survey.rejected
        directory = result.backup.path.rpartition("/")[0]
        newer = [
            path for path in sorted(unusable) if path.rpartition("/")[0] == directory and path > result.backup.path
        ]
        domain = result.summary.manifest.domain
        return [f"{path}: {unusable[path]}" for path in newer if not job_names.is_of_other_domain(path, domain)]

    def _record_predecessors(self, result: Candidate, closed: Sequence[str]) -> None:
        numbers = {name: self._survey.closed[name].last_number or 0 for name in closed}
        numbers |= {stream.id: stream.last_number for stream in self._streams}
        # Without these, the directories that other hosts have accounted for would be gaps once those hosts are gone.
        record_predecessors(result.scratch.directory, unreadable.merge_predecessors(self._streams))
        record_predecessors(result.scratch.directory, numbers)

    def _record_earlier_backups(
        self, result: Candidate, keys: RestoredKeys, ways_back: Sequence[WayBack], *, has_gaps: bool
    ) -> None:
        proof, source = self._prove(result).proof, self._options.source
        superseded = set(earlier_backups.find_superseded_streams(keys, self._evidence, self._unpacker))
        superseded -= self._streams_ahead | ({result.stream.id} if has_gaps else set())
        openers: list[tuple[str, ...]] = [(ROOT_SECRETS,)] if proof is Proof.PROVED else []
        openers += ways.list_openers(ways_back, result.summary.state)
        recipients = (compute_fingerprint(self._unpacker.identity.recipient),)
        target = str(find_surrounding_target(source)) if is_single_file(source) else source.absolute_target
        earlier_backups.record_unopened_backups(result.scratch.directory, target, self._unopened)
        earlier_backups.record_earlier_backups(
            result.scratch.directory,
            target,
            self._compared,
            () if proof is Proof.FAILED else superseded,
            BackupSecrets("", 0, has_way_back=True, recipients=recipients, openers=tuple(openers)),
        )


def _rank_candidate(streams: Sequence[Stream], candidate: Candidate) -> tuple[int, ...]:
    lacks_root_secrets = ways.describe_needed_secrets(candidate.summary.ways_back) is not None
    is_behind = bool(peers.list_peers_ahead(candidate, streams))
    return bool(candidate.stop_reason), lacks_root_secrets, is_behind, -candidate.stream.end_time


def _is_own_past(result: Candidate, stream: Stream, history: Sequence[Inventory]) -> bool:
    """Whether the result's host has written this in the same epoch. Its coordinator would have noticed a revert."""
    epoch = result.inventories[0].checkpoint.epoch
    is_watched = stream is result.stream and stream.directory is not None
    return is_watched and all(inventory.checkpoint.epoch == epoch for inventory in history)


def _was_rejected(found: Evidence, part: Inventory, epoch: int, recorded: dict[str, int]) -> bool:
    """Whether an operator has given this up, by the restore or the accepted loss that began the result's epoch."""
    if part.checkpoint.epoch == epoch:
        return False
    number = part.segment if found.backup is None else found.backup.number
    return found.stream.epoch == epoch or number <= recorded.get(found.stream.id, -1)


def _list_failures(result: Candidate, proof: ProofResult, ways_back: Sequence[WayBack]) -> Iterator[str]:
    if reason := result.stop_reason:
        errors = {} if result.stream.directory is None else result.stream.directory.errors
        segment = None if result.summary.changes is None else result.summary.changes.missing_segment
        yield f"{reason}; {errors[segment]}" if segment in errors else reason
    yield from describe_failed_test(proof)
    if not has_dependable_way(ways_back) and proof.opened_with is None:
        yield f"no key opens without {ways.describe_needed_secrets(ways_back)}"


def _describe_renewed_modules(result: Candidate, proof: ProofResult) -> list[str]:
    if not result.summary.manifest.has_root_secrets:
        return []
    return summaries.describe_renewed_modules(result.scratch.directory, result.summary, proof.current_modules)


def _find_rollback(result: Candidate, until: int | None) -> Iterator[str]:
    """Yield a message if the host itself has two histories, and no operator has taken a backup of the second."""
    last = result.stream.last_segment
    if last is None or until is not None:
        return
    newest = last.segment.chain
    if newest.follows_rollback and result.stream.backups[0].number < newest.first_number:
        yield (
            f"the host went back in time before {format_time(newest.time)}, which may have undone changes of access. "
            "To restore the state before that, give the time of the rollback with --until"
        )


def _describe_host(stream: Stream) -> str:
    host = f"a host that was restored or lost changes at {format_time(stream.epoch)}"
    if not stream.epoch:
        host = "a host with earlier backups" if stream.newest.predecessors else "the original"
    return f"{host}, which ran until {format_time(stream.end_time)}"
