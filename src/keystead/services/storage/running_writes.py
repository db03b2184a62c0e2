"""Tracks which writes and deletions of one object overlap in this process, because SeaweedFS and Ceph mishandle them.

In a bucket with versioning, SeaweedFS orders versions by when their requests began, and does not test a condition
against a request that is still running. A conditional write could therefore hide a write that its condition was never
tested against. To prevent that, a conditional write is rejected if another request overlaps it, and new requests wait
while the store commits it.

While versioning is suspended, Ceph can remove the content of a write that overlaps a deletion, and keep listing the
object. With Ceph, all requests for one object therefore take turns to commit.
"""

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager


class InFlightWrite:
    """A request that writes or deletes objects."""

    def __init__(self, paths: Collection[str], *, is_conditional_upload: bool) -> None:
        self.paths = paths
        self.is_conditional_upload = is_conditional_upload
        self.is_committing = False
        """Whether other requests must wait for this one. Set only once a slow client can no longer delay it."""
        self.overlapped_paths: set[str] = set()
        """The objects that another request has been writing or deleting at any time since this one began."""
        self.ended = asyncio.Event()


class InFlightWriteTracker:
    """The running writes and deletions of all objects. Owned by one event loop."""

    def __init__(self) -> None:
        self._by_path: dict[str, list[InFlightWrite]] = {}

    @asynccontextmanager
    async def track(self, paths: Collection[str], *, is_conditional_upload: bool) -> AsyncIterator[InFlightWrite]:
        """Register a write or deletion of these objects as running, for the duration of the context.

        First waits until no other request is committing a change to any of them.
        """
        write = InFlightWrite(paths, is_conditional_upload=is_conditional_upload)
        await self._wait_for_commits(write)
        for path, other in self._find_conflicts(write):
            write.overlapped_paths.add(path)
            other.overlapped_paths.add(path)
        for path in paths:
            self._by_path.setdefault(path, []).append(write)
        try:
            yield write
        finally:
            write.ended.set()
            for path in paths:
                self._by_path[path].remove(write)
                if not self._by_path[path]:
                    del self._by_path[path]

    async def begin_commit(self, write: InFlightWrite) -> None:
        """Wait until no other write is committing the same objects, then reserve them until this write ends."""
        await self._wait_for_commits(write)
        write.is_committing = True

    async def _wait_for_commits(self, write: InFlightWrite) -> None:
        while committing := [other for _, other in self._find_conflicts(write) if other.is_committing]:
            await committing[0].ended.wait()

    def _find_conflicts(self, write: InFlightWrite) -> list[tuple[str, InFlightWrite]]:
        # The store decides between conditional uploads itself, and gives the loser the usual PreconditionFailed.
        return [
            (path, other)
            for path in write.paths
            for other in self._by_path.get(path, ())
            if other is not write and not (write.is_conditional_upload and other.is_conditional_upload)
        ]
