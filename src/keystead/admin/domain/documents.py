"""Reads and verifies a domain's public documents."""

import os
from pathlib import Path

import msgspec

from keystead.backup.state.verification_cache import open_domain, open_own_domain
from keystead.client.receipts import parse_domain_id
from keystead.core.domain import change_request
from keystead.core.domain.state import DomainState
from keystead.errors import ForbiddenError, NotFoundError, Refusal, UsageError
from keystead.host.advice import build_missing_installation_error, format_command, format_remote_command
from keystead.host.data_directory import DOMAIN_DIRECTORY, DataDirectory
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import GENESIS_FILE, DomainDirectory
from keystead.primitives import presence


class DomainDocumentLocation(msgspec.Struct, frozen=True, kw_only=True):
    """Where to read a domain's documents: a data directory, or a copy in ``directory``."""

    data: Path
    directory: Path | None = None
    domain: str | None = None
    """The ID that the domain must have. A copy needs it."""
    is_data_named: bool = True
    """False if ``data`` is only the default."""


def read_domain(source: DomainDocumentLocation) -> DomainDirectory:
    """Return the domain, of which every version since its genesis is verified; raises OperatorError."""
    if source.directory is None:
        data = source.data.resolve()
        pin = _read_pinned_domain_id(data)
        if source.domain is not None and parse_domain_id(source.domain) != pin:
            raise ForbiddenError(
                f"the installation in {data} has the domain {pin.hex()}, but --domain is {source.domain}",
                "check the id, or name that domain's documents with --data or --domain-directory",
            )
        return _verify_documents(data / DOMAIN_DIRECTORY, pin, is_own=True)
    if source.domain is None:
        raise UsageError(
            "the domain's id is needed to verify the files in --domain-directory",
            f"specify the id with --domain; to look it up, run {format_remote_command('domain', 'show')} on the host",
        )
    return _verify_documents(source.directory, parse_domain_id(source.domain), is_own=False)


def list_states(domain: DomainDirectory) -> list[DomainState]:
    """Return the states that the documents have, oldest first. Pruned versions changed no members or operators."""
    return [*(before for before, _ in domain.iter_verified_tokens()), domain.state]


def find_installed_version(domain: DomainDirectory, request: change_request.ChangeRequest) -> int | None:
    """Return the version that a request has made, if the documents show one."""
    if request.predecessor == domain.hash:
        return None
    encoded, tokens = change_request.CODEC.encode(request), (token for _, token in domain.iter_verified_tokens())
    return next(
        (token.state.version for token in tokens if change_request.CODEC.encode(token.request) == encoded), None
    )


def require_current_request(domain: DomainDirectory, request: change_request.ChangeRequest) -> None:
    """Raise ForbiddenError unless a request was written for this version of this domain."""
    if request.domain != domain.state.domain:
        raise ForbiddenError("the request is for another domain", "use that domain's files, or write a new request")
    if request.predecessor == domain.hash:
        return
    if version := find_installed_version(domain, request):
        raise ForbiddenError(
            f"this request is already installed, as version {version}",
            f"{format_command('domain', 'history')} shows who signed it, and what has changed since",
        )
    raise ForbiddenError(
        f"the request is not for version {domain.state.version} of the domain",
        "if the domain has changed since the request was written, write a new request; "
        "if you use a copy of the domain's files, refresh it from a Keystead host",
    )


def enter_data_directory(data: Path) -> None:
    """Make the data directory the working directory, because socket addresses are relative to it."""
    if not presence.is_dir(data):
        raise build_missing_installation_error(data)
    os.chdir(data)


def _read_pinned_domain_id(data: Path) -> DomainId:
    installation = DataDirectory(data).read_installation() if presence.is_dir(data) else None
    if installation is None:
        raise build_missing_installation_error(data)
    return parse_domain_id(installation.domain)


def _verify_documents(directory: Path, pin: DomainId, *, is_own: bool) -> DomainDirectory:
    if not presence.is_file(directory / GENESIS_FILE):
        raise NotFoundError(
            f"there is no genesis in {directory}",
            "copy the domain directory of the installation there",
        )
    try:
        return open_own_domain(directory.parent, pin) if is_own else open_domain(directory, pin)
    except Refusal as refusal:
        raise ForbiddenError(
            f"the documents in {directory} do not prove the domain: {refusal}",
            "copy them again from a trusted installation, and compare the domain's id",
        ) from None
