"""The words of erasure statements (``spec/erasure-statement.md``).

Verifiers compute the text again, so a change to any word of it needs a new format number.
"""

from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from typing import Annotated, Final

import msgspec
from msgspec import Meta

_FIRST_DAY: Final = date(1970, 1, 1)
_Day = Annotated[int, Meta(ge=0, le=(date.max - _FIRST_DAY).days)]
_COMPLETE: Final = "The erasure is complete: the service has destroyed the secrets that it needs to recover this key."
_NOT_COMPLETE: Final = "The erasure is NOT complete."

_LIMITS_OF_FORMAT_1: Final = """
This statement does not cover:
- backups and copies of disks from before the erasure was complete, until they are deleted
- a service that was restored from such a backup, in which the key may work again
- copies elsewhere, such as in another region, the original of an imported key, or keys that applications fetched
- a replica that was created again from the copy in another region
- a copy made by someone who tampered with the service's database before the erasure was complete
- a recovery computer that the operators approved, but never added to the service"""
INSTRUCTIONS_OF_FORMAT_1: Final = """
Anyone can edit a text file. To check this one, get the service's domain ID from another source, and run:
    keystead shred verify FILE --domain ID
"""

_MEANING_IF_COMPLETE: Final = """
WHAT THIS MEANS FOR YOUR DATA
The service can no longer use this key. Data that was encrypted only under this key stays where it is
stored, but cannot be decrypted any more, except with one of the copies that are listed further down.
The erasure does not affect data that was never encrypted, that somebody has decrypted and kept, or that
is also encrypted under another key."""
_MEANING_IF_NOT_COMPLETE: Final = """
WHAT THIS MEANS FOR YOUR DATA
The service refuses to use this key, but somebody with the files of those modules may still be able to
decrypt your data. Do not treat the data as erased. Ask the operator of the service for a new statement,
or for other evidence that those files were destroyed."""
_COMPARISON: Final = """
IS THIS YOUR KEY?
This statement is about one key, and does not show whose data that key protected. Compare the whole ARN
above, which is the key's unique name, with the ARN of your key in your own records.

WHO CONFIRMS THIS
The service keeps its keys in programs called security modules, and numbers each version of their setup."""
_LIMITS_OF_FORMAT_2: Final = """
WHAT THIS STATEMENT DOES NOT COVER
- Backups and copies of disks from before the erasure was complete hold the key until they are deleted.
- If the service is restored from such a backup, the key may work again.
- A statement from a restored copy of the service looks the same as one from the original. The key may
  have been erased only in such a copy.
- The key may also exist elsewhere: in another region of the service, or as the original from which it
  was imported. It may have been copied back from another region since.
- Applications may have kept keys that they fetched from the service, and can still decrypt with those.
- Somebody who tampered with the service's database before the erasure was complete may have a copy.
- The operators can set up a spare security module, to recover from a disaster. If they began to do that and
  never finished, the service does not know the spare, and the spare may still be able to recover the key."""
INSTRUCTIONS_OF_FORMAT_2: Final = """
HOW TO CHECK THIS FILE
Anyone can edit a text file. The block at the end holds the modules' signatures, and a program checks
them, and that the text agrees with them, except for the claims. It needs no account and no network.
1. Get the program Keystead, version 0.11 or newer. It is open source, under the Apache License 2.0.
   Have somebody whom you trust, such as your own IT department, install it from the project's source
   code, because a copy from the sender of this file could be altered to accept anything. A package of
   that name in an app store or a package index need not come from the project.
2. Get the service's domain ID, which has 64 characters, from another source, such as your contract.
3. Run this command, with the name of this file as FILE:
    keystead shred verify FILE --domain ID
"""

_MEANING_OF_FORMAT_3_IF_NOT_COMPLETE: Final = """
WHAT THIS MEANS FOR YOUR DATA
The service refuses to use this key, but somebody with the files of a former or spare security module may
still be able to decrypt your data. Do not treat the data as erased. Ask the operator for a new statement."""
_COMPARISON_OF_FORMAT_3: Final = """
IS THIS YOUR KEY?
This statement does not show whose data the key protected. Compare the whole ARN above, which is the key's
unique name, with the ARN of your key in your own records.

WHO CONFIRMS THIS
The service keeps its keys in programs called security modules."""
_LIMITS_OF_FORMAT_3: Final = """\
This statement rests on the modules' word: it has their signatures, but not the evidence that they checked.
A restored copy of the service could write the same statement while the key lives on in the original.
Somebody who has the disks of all those modules could write it too, for any key.

WHAT THIS STATEMENT DOES NOT COVER
- Backups and copies of disks from before the erasure was complete hold the key until they are deleted.
- If the service is restored from such a backup, the key may work again.
- The key may also exist in another region of the service, or as the original from which it was imported.
  It may have been copied back from another region since.
- Applications may have kept keys that they fetched from the service, and can still decrypt with those.
- Somebody who tampered with the service's database before the erasure was complete may have a copy.
- A spare security module that the operators began to set up, but never added, may be able to recover the key.

WHAT THE OPERATOR CLAIMS
No module has checked this section. The signatures show only that nobody has changed it since."""
INSTRUCTIONS_OF_FORMAT_3: Final = """
HOW TO CHECK THIS FILE
Anyone can edit a text file. The block at the end holds the modules' signatures, and a program checks
them, and that the text agrees with them. It needs no account and no network.
1. Have somebody whom you trust install the open source program Keystead, version 0.13 or newer, from the
   project's source code. A copy from the sender of this file, or a package of that name in an app store or
   a package index, could be altered to accept anything.
2. Get the statement fingerprint that the operator has published. It begins with SHA256: and must come from
   another source than this file, such as your contract. It changes when modules are added or removed.
3. Run this command, with the name of this file as FILE:
    keystead shred verify FILE --fingerprint FINGERPRINT
"""


class Claims(msgspec.Struct, frozen=True, array_like=True):
    """Dates that no module signs, in days since 1970 in UTC; 0 if unknown."""

    completed_by: _Day = 0
    backups_kept_until: _Day = 0


class ClaimsAboutCopies(Claims, frozen=True, array_like=True):
    """The dates of format 3."""

    last_copy_gone_by: _Day = 0


class ShortFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What a verified proof of format 3 shows."""

    key: str
    marked: str
    is_complete: bool
    given_up_region: str
    signer_count: int


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What a verified proof shows. The lists have the names of modules."""

    key: str
    marked: str
    outstanding: Sequence[str]
    given_up_region: str
    signers: Sequence[str]
    former_signers: Sequence[str]
    signed_version: int
    newest_version: int


def format_day(day: int) -> str:
    """Return a day of ``Claims`` in ISO 8601."""
    return (_FIRST_DAY + timedelta(days=day)).isoformat()


def iter_lines_of_format_1(facts: Facts, notes: Sequence[str]) -> Iterator[str]:
    """Yield the short text, for a reader who knows Keystead."""
    yield from _iter_verdict(facts)
    yield f"Key: {facts.key}"
    yield f"Marked for erasure: {facts.marked}"
    if facts.given_up_region:
        yield f"Warning: the primary key in {facts.given_up_region} never confirmed the erasure, and was given up."
    yield ""
    names = ", ".join(facts.signers)
    yield f"Signed by every security module that was in service at domain version {facts.signed_version}: {names}."
    newest = facts.newest_version
    yield f"This holds as of domain version {newest}. Whoever made this file chose to end the history there."
    yield from _iter_doubts_about_signers(facts)
    yield from _LIMITS_OF_FORMAT_1.split("\n")
    if notes:
        yield from ("", "Whoever made this file added these notes. Nobody has signed them:")
        yield from _iter_notes(notes)


def iter_lines_of_format_2(facts: Facts, notes: Sequence[str], claims: Claims) -> Iterator[str]:
    """Yield the text for a data protection officer."""
    yield from _iter_verdict(facts)
    yield from _iter_key(facts)
    yield from (_MEANING_IF_NOT_COMPLETE if facts.outstanding else _MEANING_IF_COMPLETE).split("\n")
    yield from _COMPARISON.split("\n")
    yield f"All modules that were in service at version {facts.signed_version} have signed: {', '.join(facts.signers)}."
    yield f"Whoever made this file chose to end it at version {facts.newest_version}, so it shows no later change."
    yield from _iter_doubts_about_signers(facts)
    yield from _LIMITS_OF_FORMAT_2.split("\n")
    yield from ("", "WHAT THE OPERATOR CLAIMS")
    yield "No module has signed this section. Whoever made or passed on this file could have changed it."
    yield from _iter_claims(claims)
    yield from _iter_notes(notes)


def iter_lines_of_format_3(facts: ShortFacts, notes: Sequence[str], claims: ClaimsAboutCopies) -> Iterator[str]:
    """Yield the text that names nothing but the key."""
    yield _COMPLETE if facts.is_complete else _NOT_COMPLETE
    yield from _iter_key(facts)
    yield from (_MEANING_IF_COMPLETE if facts.is_complete else _MEANING_OF_FORMAT_3_IF_NOT_COMPLETE).split("\n")
    yield from _COMPARISON_OF_FORMAT_3.split("\n")
    if facts.signer_count == 1:
        yield "Warning: only one module was in service, so the statement rests on that module alone."
    else:
        yield f"All {facts.signer_count} modules that were in service have signed."
    yield from _LIMITS_OF_FORMAT_3.split("\n")
    yield _describe_completion(claims)
    if claims.backups_kept_until:
        yield _describe_kept_backups(claims)
    if claims.last_copy_gone_by:
        day = format_day(claims.last_copy_gone_by)
        yield f"UNVERIFIED: The last backup or disk copy of this region that held the key was gone by {day} (UTC)."
    else:
        yield "It is unknown when the last copy of the key will be gone. Ask the operator."
    yield from _iter_notes(notes)


def _iter_key(facts: Facts | ShortFacts) -> Iterator[str]:
    yield f"Key (ARN): {facts.key}"
    yield f"The erasure began: {facts.marked}"
    if facts.given_up_region:
        yield f"Warning: this key was a copy of one in the region {facts.given_up_region}, which may still exist."
        yield "That region never confirmed this erasure, and the service has stopped waiting for it."


def _iter_verdict(facts: Facts) -> Iterator[str]:
    if facts.outstanding:
        yield _NOT_COMPLETE
        yield f"These security modules may still be able to recover the key: {', '.join(facts.outstanding)}."
    else:
        yield _COMPLETE


def _iter_doubts_about_signers(facts: Facts) -> Iterator[str]:
    if facts.former_signers:
        yield f"These signers had left the service by then: {', '.join(facts.former_signers)}."
    if len(facts.former_signers) == len(facts.signers):
        yield "Warning: whoever has their old disks could have signed this for any key, so ask for a new receipt."
    elif len(facts.signers) == 1:
        yield "Warning: only one module has signed, so the statement rests on that module alone."


def _describe_completion(claims: Claims) -> str:
    if claims.completed_by:
        return f"UNVERIFIED: The erasure was completed on or before {format_day(claims.completed_by)} (UTC)."
    return "No date of completion is given."


def _describe_kept_backups(claims: Claims) -> str:
    day = format_day(claims.backups_kept_until)
    return f"UNVERIFIED: Backups hold the key, and the last of them will not expire before {day} (UTC)."


def _iter_claims(claims: Claims) -> Iterator[str]:
    yield _describe_completion(claims)
    if claims.backups_kept_until:
        yield _describe_kept_backups(claims)
        yield "They may be kept longer, and other copies may exist. Ask the operator when all are deleted."
    else:
        yield "No date is given for backups. Ask the operator whether backups or other copies still hold the key."


def _iter_notes(notes: Sequence[str]) -> Iterator[str]:
    return (f'UNVERIFIED: "{note}"' for note in notes)
