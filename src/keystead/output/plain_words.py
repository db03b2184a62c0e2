"""Puts released wording into plain words for people. ``--json`` keeps it, because programs may match it."""

import re
from collections.abc import Collection
from typing import Final

_PLAIN_BY_RELEASED_PHRASE: Final = {
    "  slot ": "  root secret in ",
    "one with another slot": "a module that keeps its root secret in a file or an HSM",
    "holders of sealing keys": "sealing keys, with which modules receive the domain keys",
    "constitutional: ": "every change without its own rule (--constitutional): ",
    "constitutional changes": "changes without a rule of their own",
    "a loss of changes or a restore has skipped time between": (
        "because of a restore or a loss of changes, nothing is destroyed yet that became due between"
    ),
    "recovery computers": "the computers on which you use a recovery member",
    "branch IDs are salted: a drop that is repeated after a restore does not revive its receipts": (
        "new receipts do not count for a copy that is restored from before their erasure (--salted-branch-ids)"
    ),
    "a history with salted branch IDs": "the domain's history afterwards",
    "without salted branch IDs, a restored domain can then repeat a drop, and match that drop's receipts": (
        "without --salted-branch-ids, a receipt can then count for a restored domain in which its key still works"
    ),
}
_RELEASED_PHRASE_PATTERN: Final = re.compile("|".join(map(re.escape, _PLAIN_BY_RELEASED_PHRASE)))
_MEANING_BY_PERMISSION: Final = {
    "govern": "approve changes to the domain",
    "carry": "deliver approved changes to the modules",
    "serve": "pass clients' requests to the modules",
    "vouch": "tell the modules who has signed a request",
    "link": "connect to other hosts",
    "identify": "pass on AWS STS and AWS IAM requests",
    "kmip": "pass on the requests of KMIP clients",
}
_MEANING_BY_SEALING_KEY_STATUS: Final = {
    "holds": "the module uses this sealing key now",
    "renewed": "the module has replaced this sealing key, and destroys it when it installs that change",
    "outstanding": "this sealing key may still exist, so receipts that depend on it stay pending",
    "destroyed": "a quorum has recorded that this sealing key is destroyed",
}
_SEALING_KEY_STATUS_PATTERN: Final = re.compile(r"  (?:since version \d+|versions \d+ to \d+)  (\w+)$")
_PERMISSIONS_PATTERN: Final = re.compile(r"  may ([a-z, ]+?)  ")


def reword(line: str) -> str:
    """Return a line about a domain without the terms that only its specification explains."""
    return _RELEASED_PHRASE_PATTERN.sub(lambda match: _PLAIN_BY_RELEASED_PHRASE[match[0]], line)


def explain_terms(lines: Collection[str]) -> list[str]:
    """Return a line for each permission of an operator, and each status of a sealing key, that these lines name."""
    named = {name for line in lines for names in _PERMISSIONS_PATTERN.findall(line) for name in names.split(", ")}
    named.update(status for line in lines for status in _SEALING_KEY_STATUS_PATTERN.findall(line))
    meanings = _MEANING_BY_PERMISSION | _MEANING_BY_SEALING_KEY_STATUS
    return [f"  ({name}: {meaning})" for name, meaning in meanings.items() if name in named]
