"""``keystead host emergency``: lets a host go on decrypting while the built-in database has no primary."""

from typing import Annotated

import typer

from keystead.output.result import Result

app = typer.Typer(
    name="emergency",
    help="Go on decrypting on this host while the built-in database has no primary.",
    no_args_is_help=True,
)


@app.command("on")
def turn_emergency_mode_on(
    *,
    expires: Annotated[
        str, typer.Option(metavar="DURATION", help="End the mode after this time, at most 7d. Repeat to extend it.")
    ] = "24h",
    yes: Annotated[bool, typer.Option("--yes", help="Accept the risk without asking for confirmation.")] = False,
) -> Result:
    """Decrypt, verify and describe keys from this host's copy of the database, which may lack recent revocations."""
    from keystead.admin.provision.changes import emergency_mode

    return emergency_mode.turn_on(expires, yes=yes)


@app.command("off")
def turn_emergency_mode_off() -> Result:
    """End emergency mode now. It also ends by itself when it expires, or when a primary returns."""
    from keystead.admin.provision.changes import emergency_mode

    return emergency_mode.turn_off()
