"""Lets the shell complete the names of keys."""

import io
from contextlib import redirect_stderr, suppress
from typing import Final

import typer

from keystead.host.client_options import ConnectionOptions

_MAX_WAIT_SECONDS: Final = 2.0


def complete_key_name(context: typer.Context) -> list[str]:
    """Return the names that can be found in a moment, for ``autocompletion``. Never fails, prints, asks or signs in."""
    from threading import Thread

    names: list[str] = []
    search = Thread(target=_collect_names, args=(context, names), daemon=True)
    with redirect_stderr(io.StringIO()):
        search.start()
        search.join(_MAX_WAIT_SECONDS)
    return sorted(names)


def _collect_names(context: typer.Context, names: list[str]) -> None:
    from keystead.client.key_names import ALIAS_PREFIX, is_valid_key_name

    values = context.params
    options = ConnectionOptions(values.get("profile"), values.get("region"), values.get("data"))
    if values.get("iam"):
        options = ConnectionOptions(options.profile, options.region)
    with suppress(Exception):
        from keystead.client.connection import create_client
        from keystead.client.profile import may_need_sign_in

        if not may_need_sign_in(options.profile):
            client = create_client(options, user_agent="keystead")
            aliases = client.iter_all("ListAliases", "Aliases", Limit=100)
            # Some shells evaluate what they are given.
            names += filter(is_valid_key_name, (alias["AliasName"].removeprefix(ALIAS_PREFIX) for alias in aliases))
            return
    with suppress(Exception):
        from keystead.admin.common.key_names import read_key_names

        if options.data is not None:  # the operator of a host needs no credentials
            names += filter(is_valid_key_name, read_key_names(options.data).values())
