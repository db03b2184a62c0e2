"""Gives an upgraded installation today's protections, and announces those that can stop a client."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.advice import format_setup_command
from keystead.admin.common.identity_store import open_identity_store
from keystead.admin.iam.principals import open_store_directory
from keystead.admin.iam.sealing_keys import replace_keys
from keystead.admin.provision.upgrade.forecast import UpgradeFacts, UpgradeFinding, forecast_backups
from keystead.core.identities.issuers import EMAIL_CLAIM, Issuer
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.trust import list_condition_keys
from keystead.core.policy.condition_keys import fold_case
from keystead.errors import OperatorError
from keystead.host.advice import format_command
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.terminal import keep_output_clear, print_message
from keystead.output.printing import print_result
from keystead.primitives import presence

LEVEL_OF_NEW_DEFAULTS: Final = 12
"""Data below this format level may rely on unverified addresses, and on unencrypted backups."""


def list_issuers_that_need_verified_email(stored: IdentityStore) -> list[Issuer]:
    """Return the issuers whose people are identified by an address, which counts only with ``email_verified``."""
    tested = {key for identity in stored.identities if identity.trust for key in list_condition_keys(identity.trust)}
    return [
        issuer
        for issuer in stored.issuers
        if not issuer.accepts_unverified_email
        and (issuer.subject == EMAIL_CLAIM or fold_case(f"{issuer.name}:{EMAIL_CLAIM}") in tested)
    ]


def forecast_new_defaults(data: Path, facts: UpgradeFacts) -> Iterator[UpgradeFinding]:
    """Yield the backup jobs, sign-ins and sessions of a host that this version would refuse or end."""
    has_old_defaults = facts.level < LEVEL_OF_NEW_DEFAULTS
    if has_old_defaults:
        yield from forecast_backups(facts, format_setup_command(data))
    try:
        with open_store_directory(data) as disk:
            store = open_identity_store(disk)
    except OperatorError, OSError:  # as in the coordinator's container, or in an additional region
        if has_old_defaults:
            yield report_unchecked_issuers()
        return
    for issuer in list_issuers_that_need_verified_email(store.current) if has_old_defaults else ():
        what = f"sign-ins through {issuer.name} need the claim email_verified in this version"
        accepting = format_command("principal", "issuer", "put", issuer.name, "--accept-unverified-email", data=data)
        condition = "if the provider never sends it, and only administrators can set addresses"
        step = f"{condition}, run this with the issuer's other options once this version runs: {accepting}"
        yield UpgradeFinding("email-unverified", what, step)
    if store.identities and not store.has_rotatable_keys:
        what = "finishing the upgrade replaces the identity store's key, which ends root and MFA sessions"
        yield UpgradeFinding("sessions-end", what, "have their owners sign in again afterwards")


def report_unchecked_issuers() -> UpgradeFinding:
    """Return the finding for an identity store that cannot be read from here."""
    what = "not checked: sign-ins by e-mail address now need the claim email_verified"
    step = f"see which issuers use such addresses: {format_command('principal', 'issuer', 'list')}"
    return UpgradeFinding("email-not-checked", what, step)


def replace_legacy_key(data: Path) -> None:
    """Replace the one key with which version 0.2 encrypted users, sessions and buckets. Otherwise the check fails."""
    if not presence.is_dir(data / AUTHENTICATION_SERVICE):
        return
    try:
        with open_store_directory(data) as disk:
            store = open_identity_store(disk)
        if store.identities and not store.has_rotatable_keys:
            with keep_output_clear():
                print_result(replace_keys(data, (), end_sessions=False))
    except (OperatorError, OSError) as error:
        print_message(f"the identity store's keys were not examined: {error}", f"see {format_command('status')}")
