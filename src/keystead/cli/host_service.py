"""``keystead host add-service``: adds an optional service to an existing production host."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli import host
from keystead.cli.host import AuditKeep, IdentityTlsCert, IdentityTlsKey, RootOption
from keystead.cli.ignored_options import list_given_options
from keystead.cli.options import DEFAULT_REQUEST_LIFETIME, ExpiresOption, JsonOption, OutputOption, SignWithOption
from keystead.host import service_names
from keystead.host.config.common_schema import DEFAULT_AUDIT_RETENTION_DAYS

app = typer.Typer(name="add-service", help="Set up and start another service on this host.", no_args_is_help=True)


@app.command("storage")
def add_storage_service(
    *,
    object_store: Annotated[str, typer.Option(metavar="URL", help="The S3-compatible store that holds the objects.")],
    object_store_credentials: Annotated[
        Path,
        typer.Option(
            metavar="FILE",
            resolve_path=True,
            help="File with two lines: the access key ID and the secret access key for that store.",
        ),
    ],
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    root: RootOption = Path("/"),
    as_json: JsonOption = False,
) -> None:
    """Add the storage service, and write a change request for a quorum to approve."""
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    approval = RequestOptions.from_arguments(output, expires, sign_with)
    service = ServiceOptions(
        service_name=service_names.STORAGE_SERVICE,
        root=root,
        object_store=object_store,
        object_store_credentials=object_store_credentials,
    )
    raise typer.Exit(add_service(service, approval, as_json=as_json))


@app.command("identity")
def add_identity_service(
    context: typer.Context,
    *,
    identity_tls_cert: IdentityTlsCert = None,
    identity_tls_key: IdentityTlsKey = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    root: RootOption = Path("/"),
    as_json: JsonOption = False,
) -> None:
    """Add the identity service (AWS STS and AWS IAM), and write a change request for a quorum to approve."""
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    approval = RequestOptions.from_arguments(output, expires, sign_with)
    service = ServiceOptions(
        service_name=service_names.IDENTITY_SERVICE,
        root=root,
        identity_tls_cert=identity_tls_cert,
        identity_tls_key=identity_tls_key,
        given=list_given_options(context),
    )
    raise typer.Exit(add_service(service, approval, as_json=as_json))


@app.command("kmip")
def add_kmip_service(  # noqa: PLR0913, options of a command
    context: typer.Context,
    *,
    kmip_port: host.KmipPort = None,
    kmip_tls_name: host.KmipTlsName = None,
    kmip_tls_cert: host.KmipTlsCert = None,
    kmip_tls_key: host.KmipTlsKey = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    root: RootOption = Path("/"),
    as_json: JsonOption = False,
) -> None:
    """Add the KMIP service, and write a change request for a quorum to approve."""
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    settings = host.parse_kmip_options(kmip_port, kmip_tls_name, kmip_tls_cert, kmip_tls_key, is_enabled=True)
    approval = RequestOptions.from_arguments(output, expires, sign_with)
    given = list_given_options(context)
    service = ServiceOptions(service_name=service_names.KMIP_SERVICE, root=root, kmip=settings, given=given)
    raise typer.Exit(add_service(service, approval, as_json=as_json))


@app.command("events")
def add_audit_event_reader(*, root: RootOption = Path("/"), as_json: JsonOption = False) -> None:
    """Add the event reader, so that accounts can look up who used their keys. Restarts the modules one at a time."""
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    service = ServiceOptions(service_name=service_names.EVENT_READER_SERVICE, root=root, events=True)
    raise typer.Exit(add_service(service, None, as_json=as_json))


@app.command("fetcher")
def add_issuer_key_fetcher(
    *,
    issuer_host: Annotated[
        list[str],
        typer.Option(metavar="HOST", help="Allow fetching identity provider keys from this host. Can be repeated."),
    ],
    root: RootOption = Path("/"),
    as_json: JsonOption = False,
) -> None:
    """Add the service that downloads identity providers' public keys. Restarts the authentication service."""
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    service = ServiceOptions(
        service_name=service_names.JWKS_FETCHER_SERVICE, root=root, issuer_hosts=tuple(issuer_host)
    )
    raise typer.Exit(add_service(service, None, as_json=as_json))


@app.command("audit")
def add_audit_archiver(
    context: typer.Context,
    *,
    audit_archive: Annotated[
        list[str],
        typer.Option(
            metavar="DIRECTORY-OR-URL",
            help="Copy the audit trails to this directory, s3://BUCKET/PREFIX or syslog+tls://HOST. Can be repeated.",
        ),
    ],
    audit_keep: AuditKeep = DEFAULT_AUDIT_RETENTION_DAYS,
    root: RootOption = Path("/"),
    as_json: JsonOption = False,
) -> None:
    """Add the audit trail archiver. Restarts the authentication service, and the modules one at a time."""
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    service = ServiceOptions(
        service_name=service_names.AUDIT_ARCHIVER_SERVICE,
        root=root,
        audit_archives=tuple(audit_archive),
        audit_keep=audit_keep,
        given=list_given_options(context),
    )
    raise typer.Exit(add_service(service, None, as_json=as_json))


@app.command("keystores")
def add_key_store_service(*, root: RootOption = Path("/"), as_json: JsonOption = False) -> None:
    """Add the key store service, configured in /etc/keystead/key-stores.toml. Dependent services restart one by one."""
    from keystead.admin.provision.changes.add_service import ServiceOptions, add_service

    raise typer.Exit(
        add_service(ServiceOptions(service_name=service_names.KEY_STORE_SERVICE, root=root), None, as_json=as_json)
    )
