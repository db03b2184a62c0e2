"""Where ``keystead shred finish`` finds earlier receipts, and puts new ones."""

from functools import cached_property
from pathlib import Path
from typing import Final, TypeAlias

import msgspec

from keystead import errors
from keystead.admin.domain import documents, files, shred_receipts
from keystead.host.output_file import PUBLIC_FILE_MODE, create_output_file
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives import presence

_MAX_BATCH_BYTES: Final = 16 * 1024 * 1024


class ReceiptDirectory:
    """The receipts of one region, in a directory on its host."""

    is_full = False

    def __init__(self, output: Path, data: Path, region: str) -> None:
        self._output = output
        self._data = data
        self._region = region

    def has_receipt(self, key: str) -> bool:
        """Whether an earlier run has proved the key's erasure; raises ForbiddenError."""
        file = self._locate(key)
        return presence.exists(file) and has_complete_receipt(file, self._domain)

    def fetch_receipt(self, key: str) -> bytes:
        """Return the receipt from an earlier run."""
        return files.read_document(self._locate(key))

    def list_filed_keys(self) -> set[str]:
        """Return the keys that have a file, even one that no longer verifies, as after a restore."""
        pattern = f"*{shred_receipts.RECEIPT_SUFFIX}"
        found = [*presence.glob(self._output, pattern), *presence.glob(self._output / self._region, pattern)]
        return {file.stem for file in found if file == self._locate(file.stem)}

    def save(self, key: str, content: bytes) -> str:
        """Write a receipt, and return its path."""
        file = self._locate(key)
        file.parent.mkdir(exist_ok=True)
        with create_output_file(file, overwrite=True, advice="", mode=PUBLIC_FILE_MODE) as target:
            target.write(content)
        return str(file)

    @cached_property
    def _domain(self) -> DomainDirectory:
        return documents.read_domain(documents.DomainDocumentLocation(data=self._data))

    def _locate(self, key: str) -> Path:
        # A multi-Region key has the same ID, but another receipt, in each region.
        directory = self._output / self._region if key.startswith("mrk-") else self._output
        return directory / f"{key}{shred_receipts.RECEIPT_SUFFIX}"


class ReceiptBatch(msgspec.Struct):
    """As many new receipts as fit into one response to an operator, who verifies them on another computer."""

    known: set[str]
    filed: set[str] = set()
    supplied: dict[str, bytes] = {}
    wanted: set[str] = set()
    contents: dict[str, bytes] = {}
    is_full: bool = False

    def has_receipt(self, key: str) -> bool:
        """Whether the operator has the key's receipt."""
        return key in self.known

    def fetch_receipt(self, key: str) -> bytes | None:
        """Return the operator's receipt; None if the next call has to bring it."""
        self.wanted.add(key)
        return self.supplied.get(key)

    def list_filed_keys(self) -> set[str]:
        """Return the keys that have a file on the operator's computer."""
        return self.filed

    def save(self, key: str, content: bytes) -> str:
        """Add a receipt, which has no path yet."""
        self.contents[key] = content
        self.is_full = sum(map(len, self.contents.values())) >= _MAX_BATCH_BYTES
        return ""


ReceiptStore: TypeAlias = ReceiptDirectory | ReceiptBatch


def has_complete_receipt(file: Path, domain: DomainDirectory) -> bool:
    """Return whether the file proves its key's erasure; raises ForbiddenError if it is anything but its receipt."""
    if not presence.exists(file):
        return False
    advice = "move it away, or choose another directory with --output"
    try:
        body = shred_receipts.verify_against_domain(files.read_document(file), domain)
    except errors.Refusal as refusal:
        raise errors.ForbiddenError(f"{file} is not a receipt of this domain: {refusal}", advice) from None
    if body.key_id != file.stem:
        raise errors.ForbiddenError(f"{file} is the receipt of another key, {body.key_id}", advice)
    return not body.sealing_keys_that_may_still_exist
