"""Takes an operator's change of the recovery keys through ``decide_recipients``, before anything is written."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Self

import msgspec
from msgspec.structs import replace

from keystead.backup.full import recovery_keys
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state.known_keys import add_key_file
from keystead.core.backup.recipients import Evidence, Request, decide_recipients
from keystead.errors import ForbiddenError, UsageError
from keystead.output.result import Dialog
from keystead.primitives import age


class KeyChange(msgspec.Struct, frozen=True):
    """A request, with the recovery key that it gives. That is read only once, because its file may be a pipe."""

    request: Request
    identity: age.Identity | None = None
    file: Path | None = None
    root_secrets: bool | None = None
    """None keeps the present choice."""

    @classmethod
    def for_setup(
        cls, file: Path | None, *backed_up: Path, is_new_key_wanted: bool, root_secrets: bool | None = None
    ) -> Self:
        """Return the change of ``backup setup``; raises OperatorError."""
        if file is None and is_new_key_wanted:
            raise UsageError("--new-recovery-key needs a file", "name it with --recovery-key")
        request = Request(
            may_create=is_new_key_wanted, is_confirmed=is_new_key_wanted, override="add --new-recovery-key"
        )
        return replace(cls._read(request, file, backed_up), root_secrets=root_secrets)

    @classmethod
    def for_recipients(cls, file: Path | None, removed: Sequence[str] | None, *backed_up: Path, yes: bool) -> Self:
        """Return the change of ``backup recipient``; raises OperatorError. ``removed`` is None for all others."""
        return cls._read(Request(removed=removed, is_confirmed=yes, override="add --yes"), file, backed_up)

    @classmethod
    def _read(cls, request: Request, file: Path | None, backed_up: Sequence[Path]) -> Self:
        if file is None:
            return cls(request)
        missing_file = "" if os.path.lexists(file) else str(file)
        identity = recovery_keys.read_or_generate_recovery_key(file, *backed_up)
        given = recovery_keys.compute_fingerprint(identity.recipient)
        return cls(replace(request, given=given, missing_file=missing_file), identity, file)

    def approve(self, record: WriterKeys, evidence: Evidence, dialog: Dialog) -> Self:
        """Refuse or ask, and only then create the key's file; raises OperatorError. Returns a confirmed change."""
        doubt = decide_recipients(record.fingerprints, self.request, evidence).doubt
        if doubt and not dialog.confirm(f"{doubt}. Should whoever has that key be able to open the new backups?"):
            others = evidence.known.union(record.fingerprints) - evidence.replaced - {self.request.given}
            raise ForbiddenError(
                f"{doubt}, so it may have been replaced",
                f"give --recovery-key the file of {' or '.join(sorted(others)) or 'the newest recovery key'}. "
                f"To trust this key again, {self.request.override}",
            )
        if self.file is not None and self.identity is not None:
            recovery_keys.keep_recovery_key(self.file, self.identity, is_new=bool(self.request.missing_file))
        return replace(self, request=replace(self.request, missing_file="", is_confirmed=True))

    def apply(self, record: WriterKeys, evidence: Evidence) -> WriterKeys:
        """Return the record after an approved change; raises OperatorError."""
        chosen = decide_recipients(record.fingerprints, self.request, evidence).recipients
        keys = replace(record, recipients=tuple(entry for entry in record.recipients if entry.fingerprint in chosen))
        if self.identity is not None:
            keys = recovery_keys.add_recipient(keys, self.identity)
        return keys if self.root_secrets is None else replace(keys, root_secrets=self.root_secrets)

    def remember_file(self, keys: WriterKeys) -> WriterKeys:
        """Return a host's record with the place where the given key may have been left."""
        return keys if self.file is None else add_key_file(keys, self.file)
