"""``keystead host add-service``: adds an optional service to an existing production host."""

from pathlib import Path
from typing import Annotated, Any

import typer

from keystead.cli import host
from keystead.cli.host import IdentityTlsCert, IdentityTlsKey, RootOption
from keystead.cli.options import DEFAULT_REQUEST_LIFETIME, ExpiresOption, OutputOption, SignWithOption
from keystead.host import service_names
from keystead.host.config.production import KEY_STORE_BACKENDS_FILE
from keystead.output.result import Result

app = typer.Typer(name="add-service", help="Set up and start another service on this host.", no_args_is_help=True)


@app.command("storage")
def add_storage_service(
    *,
    object_store: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="The S3-compatible store that holds the objects.",
            show_default="the one in keystead.toml",
        ),
    ] = None,
    object_store_credentials: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            resolve_path=True,
            help="File with two lines: the access key ID and the secret access key for that store.",
        ),
    ] = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    root: RootOption = Path("/"),
) -> Result:
    """Add the storage service, and write a change request for a quorum to approve."""
    values = {"object_store": object_store, "object_store_credentials": object_store_credentials}
    return _add(root, service_names.STORAGE_SERVICE, values, (output, expires, sign_with))


@app.command("identity")
def add_identity_service(
    *,
    identity_tls_cert: IdentityTlsCert = None,
    identity_tls_key: IdentityTlsKey = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    root: RootOption = Path("/"),
) -> Result:
    """Add the identity service (AWS STS and AWS IAM), and write a change request for a quorum to approve."""
    values = {"identity": True, "identity_tls_cert": identity_tls_cert, "identity_tls_key": identity_tls_key}
    return _add(root, service_names.IDENTITY_SERVICE, values, (output, expires, sign_with))


@app.command("kmip")
def add_kmip_service(
    *,
    kmip_port: host.KmipPort = None,
    kmip_tls_name: host.KmipTlsName = None,
    kmip_tls_cert: host.KmipTlsCert = None,
    kmip_tls_key: host.KmipTlsKey = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    root: RootOption = Path("/"),
) -> Result:
    """Add the KMIP service, and write a change request for a quorum to approve."""
    kmip = host.parse_kmip_options(kmip_port, kmip_tls_name, kmip_tls_cert, kmip_tls_key, is_enabled=True)
    return _add(root, service_names.KMIP_SERVICE, {"kmip": kmip}, (output, expires, sign_with))


@app.command("events")
def add_audit_event_reader(*, root: RootOption = Path("/")) -> Result:
    """Add the event reader, so that accounts can look up who used their keys. Restarts the modules one at a time."""
    return _add(root, service_names.EVENT_READER_SERVICE, {"events": True})


@app.command("fetcher")
def add_issuer_key_fetcher(
    *,
    issuer_host: Annotated[
        list[str],
        typer.Option(metavar="HOST", help="Allow fetching identity provider keys from this host. Can be repeated."),
    ],
    root: RootOption = Path("/"),
) -> Result:
    """Add the service that downloads identity providers' public keys. Restarts the authentication service."""
    return _add(root, service_names.JWKS_FETCHER_SERVICE, {"issuer_hosts": tuple(issuer_host)})


@app.command("audit")
def add_audit_archiver(
    *,
    audit_archive: Annotated[
        list[str],
        typer.Option(
            metavar="DIRECTORY-OR-URL",
            help="Copy the audit trails to this directory, s3://BUCKET/PREFIX or syslog+tls://HOST. Can be repeated.",
        ),
    ],
    audit_keep: Annotated[
        int | None,
        typer.Option(min=0, metavar="DAYS", help="Days to keep archived audit files on this disk.", show_default="30"),
    ] = None,
    root: RootOption = Path("/"),
) -> Result:
    """Add the audit trail archiver. Restarts the authentication service, and the modules one at a time."""
    values = {"audit_archives": tuple(audit_archive), "audit_keep": audit_keep}
    return _add(root, service_names.AUDIT_ARCHIVER_SERVICE, values)


@app.command("keystores")
def add_key_store_service(*, root: RootOption = Path("/")) -> Result:
    """Add the key store service, configured in /etc/keystead/key-stores.toml. Dependent services restart one by one."""
    return _add(root, service_names.KEY_STORE_SERVICE, {"key_stores": KEY_STORE_BACKENDS_FILE})


def _add(
    root: Path, service: str, values: dict[str, Any], request: tuple[Path | None, str, list[Path] | None] | None = None
) -> Result:
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.provision.changes.add_service import add_service
    from keystead.output.printing import TerminalDialog

    approval = None if request is None else RequestOptions.from_arguments(*request)
    return add_service(root, service, values, approval, TerminalDialog())
