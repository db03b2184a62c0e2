"""``keystead key tag`` and ``key name``, and the warning that a key's policy depends on its tags or names."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import filterfalse
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.client.access.key_facts import fetch_key_parts
from keystead.client.connection import connect, explain_service_errors
from keystead.client.key_names import ALIAS_PREFIX, build_new_alias, expand_key_name
from keystead.client.kms_client import KmsClient
from keystead.core.access.keys import KeyFacts
from keystead.core.access.lockout import Labels, LockoutCheck, find_needed_labels, remove_labels
from keystead.core.operations.access.tags import ALLOWED_PUNCTUATION, is_valid_tag_character
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.questions import require_yes
from keystead.host.terminal import print_message
from keystead.output.result import Remark, Result

_LOCKOUT_ADVICE: Final = (
    "nobody can override a key policy, so first let an administrator call kms:PutKeyPolicy without a condition"
)


class LabelStep(msgspec.Struct, frozen=True):
    """One request that changes names or tags, and the key after it."""

    description: str
    operation: str
    members: Mapping[str, object]
    key: KeyFacts


def require_valid_tags(tags: Mapping[str, str]) -> None:
    """Raise OperatorError for a character that the service would refuse without naming it, as AWS KMS does."""
    for name, value in tags.items():
        for character in filterfalse(is_valid_tag_character, name + value):
            raise errors.OperatorError(  # with the exit status of the service's refusal
                f"nothing was changed, because the tag {name}={value} has the character {character!r}",
                f"use only letters, digits, spaces and {' '.join(ALLOWED_PUNCTUATION)}",
            )


def plan_tags(added: Mapping[str, str], removed: Sequence[str], key: KeyFacts) -> Iterator[LabelStep]:
    """Yield the requests that change a key's tags; raises NotFoundError for a tag that it lacks."""
    require_valid_tags(added)
    if added and not added.items() <= (key.tags or {}).items():
        key = replace(key, tags=None if key.tags is None else {**key.tags, **added})
        tags = [{"TagKey": name, "TagValue": value} for name, value in added.items()]
        yield LabelStep(f"set the tag {', '.join(added)}", "TagResource", {"KeyId": key.arn, "Tags": tags}, key)
    for name in removed:
        if key.tags is not None and name not in key.tags:
            raise _build_missing_error(key, f"tag {name}")
    if removed:
        key = remove_labels(key, Labels(tags=removed))
        members = {"KeyId": key.arn, "TagKeys": removed}
        yield LabelStep(f"remove the tag {', '.join(removed)}", "UntagResource", members, key)


def plan_names(added: Sequence[str], removed: Sequence[str], key: KeyFacts) -> Iterator[LabelStep]:
    """Yield the requests that change a key's names; raises OperatorError. A new name comes before an old one goes."""
    if key.aliases is None:
        raise errors.ForbiddenError(f"the names of {key.arn} cannot be read", "get the permission kms:ListAliases")
    present = list(key.aliases)
    for alias in map(build_new_alias, added):
        if alias not in present:
            present.append(alias)
            members = {"AliasName": alias, "TargetKeyId": key.arn}
            yield LabelStep(f"add {alias}", "CreateAlias", members, replace(key, aliases=tuple(present)))
    for name in dict.fromkeys(removed):
        alias = ALIAS_PREFIX + name
        if alias not in present:  # DeleteAlias takes no key, and would remove the name of another one
            raise _build_missing_error(key, f"name {name}")
        present.remove(alias)
        yield LabelStep(f"remove {alias}", "DeleteAlias", {"AliasName": alias}, replace(key, aliases=tuple(present)))


def _build_missing_error(key: KeyFacts, label: str) -> errors.OperatorError:
    show = format_command("key", "show", key.arn)
    return errors.NotFoundError(
        f"nothing was changed, because the key has no {label}", f"it may already be removed; see {show}"
    )


def change_labels(
    options: ConnectionOptions, name: str, plan: Callable[[KeyFacts], Iterator[LabelStep]], *, confirmed: bool
) -> Result:
    """Make the planned changes. Ask first if they may lock everybody out."""
    with connect(options) as client:
        key = fetch_labeled_key(client, name)
        steps = list(plan(key))
        if risk := describe_risk(key, steps):
            print_message(*risk)
            require_yes("Change the key anyway?", yes=confirmed)
        _send_steps(client, steps)
    after = steps[-1].key if steps else key
    changes = list(describe_changes(key, after)) or [f"done: {step.description}" for step in steps]
    names = after.aliases and sorted(alias.removeprefix(ALIAS_PREFIX) for alias in after.aliases)
    tags = None if after.tags is None else [f"{tag}={value}" for tag, value in sorted(after.tags.items())]
    return Result(
        report={"id": key.arn.rpartition("/")[2], "names": names, "tags": after.tags},
        changed=bool(steps),
        headlines=[
            Remark("; ".join(changes) or f"{name} already has these names and tags"),
            Remark(f"{key.arn} now has", [f"names: {_format_list(names)}", f"tags: {_format_list(tags)}"]),
        ],
        remarks=list(describe_needed_labels(find_needed_labels(after))),
    )


def describe_changes(before: KeyFacts, after: KeyFacts) -> Iterator[str]:
    """Yield the differences between the names and tags of two states, as far as the caller may read them."""
    old, new = _list_labels(before), _list_labels(after)
    yield from (f"removed the {label}" for label in old if label not in new)
    yield from (f"added the {label}" for label in new if label not in old)


def _list_labels(key: KeyFacts) -> list[str]:
    names = [f"name {alias.removeprefix(ALIAS_PREFIX)}" for alias in key.aliases or ()]
    return [*names, *(f"tag {name}={value}" for name, value in (key.tags or {}).items())]


def describe_risk(key: KeyFacts, steps: Sequence[LabelStep]) -> tuple[str, ...]:
    """Return a warning if the policy may be beyond repair after any step, because the next one can fail."""
    for step in steps:
        labels = key.aliases if "AliasName" in step.members else key.tags
        if key.policy is None or labels is None:
            unread = (f"could not read {part}" for part in key.unread)
            return ("warning: cannot check whether this change locks everybody out of the key's policy", *unread)
        if LockoutCheck(key).may_lock_out(step.key):
            warning = f"warning: if you {step.description}, everybody may be locked out of the key's policy for ever"
            return warning, _LOCKOUT_ADVICE
    return ()


def _send_steps(client: KmsClient, steps: Sequence[LabelStep]) -> None:
    for index, step in enumerate(steps):
        try:
            with explain_service_errors(client):
                client.request(step.operation, **step.members)
        except errors.OperatorError as error:
            done = tuple(f"done: {earlier.description}" for earlier in steps[:index])
            kind = errors.OperatorError if done else type(error)  # a refusal's status means that nothing was changed
            raise kind(f"cannot {step.description}: {error.problem}", error.next_step, details=done) from None


def fetch_labeled_key(client: KmsClient, name: str) -> KeyFacts:
    """Return a key with its policy, names and tags, as far as the caller may read them; raises ServiceError."""
    return fetch_key_parts(client, client.request("DescribeKey", KeyId=expand_key_name(name)), reads_grants=False)


def _format_list(items: Sequence[str] | None) -> str:
    return "(you may not read this)" if items is None else ", ".join(items) or "(none)"


def confirm_needed_labels(client: KmsClient, policy: str, alias: str, tags: Mapping[str, str], *, yes: bool) -> None:
    """Ask before a new key gets a policy that any client could put beyond repair, by removing a name or tag."""
    arn = f"arn:aws:kms:{client.region}:{client.get_caller_identity().account}:key/new"
    try:
        needed = find_needed_labels(KeyFacts(arn=arn, policy=policy, aliases=(alias,), tags=tags))
    except errors.ServiceError:  # the policy is malformed, which CreateKey reports
        return
    if labels := _name_labels(needed):
        question = f"Whoever removes {labels} may lock everybody out of the key's policy for ever. Create it anyway?"
        require_yes(question, yes=yes, outcome="no key was created", otherwise=_LOCKOUT_ADVICE)


def _name_labels(labels: Labels) -> str:
    return ", ".join([*labels.aliases, *(f"the tag {name}" for name in labels.tags)])


def describe_needed_labels(needed: Labels) -> Iterator[Remark]:
    """Yield a warning if the right to change a key's policy depends on any names or tags."""
    if labels := _name_labels(needed):
        yield Remark(
            f"warning: the right to change the key's policy depends on {labels}; "
            "removing that may lock everybody out for ever",
            [_LOCKOUT_ADVICE],
        )
