"""Gives an upgraded installation today's protections, and announces those that can stop a client."""

from pathlib import Path

from keystead.admin.common.identity_store import open_identity_store
from keystead.admin.iam.principals import open_store_directory, read_identity_store
from keystead.admin.iam.sealing_keys import replace_keys
from keystead.core.identities.issuers import EMAIL_CLAIM, Issuer
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.trust import list_condition_keys
from keystead.core.policy.condition_keys import fold_case
from keystead.errors import OperatorError
from keystead.host.advice import format_command
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.terminal import keep_output_clear, print_message


def list_issuers_that_need_verified_email(stored: IdentityStore) -> list[Issuer]:
    """Return the issuers whose people are identified by an address, which counts only with ``email_verified``."""
    tested = {key for identity in stored.identities if identity.trust for key in list_condition_keys(identity.trust)}
    return [
        issuer
        for issuer in stored.issuers
        if not issuer.accepts_unverified_email
        and (issuer.subject == EMAIL_CLAIM or fold_case(f"{issuer.name}:{EMAIL_CLAIM}") in tested)
    ]


def announce_email_verification(data: Path) -> None:
    """Name each issuer whose sign-ins stop with this version if its provider does not send ``email_verified``."""
    try:
        issuers = list_issuers_that_need_verified_email(read_identity_store(data))
    except (OperatorError, OSError):  # as in the coordinator's container, or in an additional region
        print_message(
            "not checked: sign-ins by e-mail address now need the claim email_verified",
            f"see which issuers use such addresses with {format_command('principal', 'issuer', 'list')}",
        )
        return
    for issuer in issuers:
        accepting = format_command("principal", "issuer", "put", issuer.name, "--accept-unverified-email", data=data)
        print_message(
            f"sign-ins through {issuer.name} need the claim email_verified in this version",
            "if the provider never sends it, and only administrators can set addresses, "
            f"run this with the issuer's other options: {accepting}",
        )


def replace_legacy_key(data: Path) -> None:
    """Replace the one key with which version 0.2 encrypted users, sessions and buckets. Otherwise the check fails."""
    if not (data / AUTHENTICATION_SERVICE).is_dir():
        return
    try:
        with open_store_directory(data) as disk:
            store = open_identity_store(disk)
        if store.identities and not store.has_rotatable_keys:
            with keep_output_clear():
                replace_keys(data, (), end_sessions=False, as_json=False)
    except (OperatorError, OSError) as error:
        print_message(f"the identity store's keys were not examined: {error}", f"see {format_command('status')}")
