"""Applies the corrections in an audit trail (``unstored_changes``) to the records that they correct."""

from collections import deque
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from keystead.core.audit.reading import AuditEntry
from keystead.core.audit.unstored_changes import CORRECTION_WINDOW_MS, is_correction


def apply_corrections(entries: Iterable[AuditEntry]) -> Iterator[AuditEntry]:
    """Yield the entries, which must be oldest first, with each correction's code moved to the record that it corrects.

    A correction whose record is not among the entries is yielded as it is.
    """
    held: deque[list[AuditEntry]] = deque()
    successes: dict[tuple[bytes, bytes], list[AuditEntry]] = {}
    for entry in entries:
        while held and abs(entry.time - held[0][0].time) > CORRECTION_WINDOW_MS:  # a clock may have been set back
            (oldest,) = cell = held.popleft()
            if successes.get((oldest.module, oldest.use.id)) is cell:
                del successes[oldest.module, oldest.use.id]
            yield oldest
        request = (entry.module, entry.use.id)
        if is_correction(entry.use.code) and request in successes:
            cell = successes.pop(request)
            cell[0] = replace(cell[0], use=replace(cell[0].use, code=entry.use.code))
            continue
        held.append([entry])
        if not entry.use.code:
            successes[request] = held[-1]
    yield from (entry for (entry,) in held)
