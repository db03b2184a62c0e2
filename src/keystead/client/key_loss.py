"""Keeps ``keystead reencrypt`` from taking one of its several keys from a file, such as an escrow key."""

import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property

from keystead import errors
from keystead.client import messages
from keystead.client.key_names import expand_key_name
from keystead.client.kms_client import KmsClient


class KeyLossGuard:
    """Knows the keys of ``--give-up-key``. The only KMS key of a file needs no consent, because ``--key`` is that."""

    def __init__(self, source: KmsClient, destination: KmsClient, given_up: Sequence[str]) -> None:
        self._source, self._destination, self._given_up = source, destination, given_up
        self._new_arns: list[str] = []

    def refuse_foreign_keys(self, header: messages.Header) -> None:
        """Raise ForbiddenError if a file has a key outside a KMS, which it cannot keep, and which is not given up."""
        if lost := [key for key in header.other_keys if key not in self._given_up]:
            raise errors.ForbiddenError(
                f"it also has a key of {', '.join(header.other_providers)}, which cannot be kept: {', '.join(lost)}",
                f"the file is unchanged; if that key need not open it any more, add {_format_options(lost)}",
            )

    def choose_keys(self, header: messages.Header, named: Sequence[str], context: Mapping[str, str]) -> list[str]:
        """Return the new keys of a file; raises ForbiddenError if it would lose a KMS key unasked, or all of them."""
        if named and len(header.keys) == 1:
            return list(named)
        kept = [arn for arn in header.keys if not self._is_given_up(arn)]
        if not (named or kept):
            raise errors.ForbiddenError("all of its keys would be given up", "name a new key with --key")
        if not named:
            return kept
        if lost := [arn for arn in kept if arn not in named and arn not in self._resolve(named, context)]:
            raise errors.ForbiddenError(
                f"it has several keys, and would lose {', '.join(lost)}",
                "the file is unchanged; name each key that it shall keep with --key. "
                f"For those that need not open it any more, add {_format_options(lost)}",
            )
        return list(named)

    def _resolve(self, named: Sequence[str], context: Mapping[str, str]) -> list[str]:
        self._new_arns = self._new_arns or messages.try_keys(self._destination, named, context)
        return self._new_arns

    def _is_given_up(self, arn: str) -> bool:
        return arn in self._given_up or arn.rpartition("/")[2] in self._given_up or arn in self._given_up_arns

    @cached_property
    def _given_up_arns(self) -> set[str]:
        """The keys that are given up by their names. A name that cannot be looked up gives up nothing."""
        arns = set()
        for name in map(expand_key_name, self._given_up):
            if "alias/" in name:
                with suppress(errors.ServiceError):
                    arns.add(self._source.request("DescribeKey", KeyId=name)["KeyMetadata"]["Arn"])
        return arns


def _format_options(keys: Sequence[str]) -> str:
    return " ".join(f"--give-up-key {shlex.quote(key)}" for key in keys)
