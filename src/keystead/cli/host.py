"""Defines ``keystead up``, ``init`` and ``join``, which set up hosts, and ``keystead host``, which changes them.

The options for all host settings are therefore in this module.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.ignored_options import list_given_options
from keystead.cli.options import DevicesOption, FingerprintOption, NewDataOption, UpDataOption, resolve_data_directory
from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.errors import UsageError
from keystead.host.config.common_schema import DEFAULT_AUDIT_RETENTION_DAYS
from keystead.host.config.host_settings import IDENTITY_PORT, STORAGE_PORT, TlsServerSettings
from keystead.host.config.production import STATE_DIRECTORY, DeploymentLayout
from keystead.host.config.schema import KMIP_PORT
from keystead.host.cores import ALL_CORES
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

DEFAULT_PORT: Final = 7600
_TLS_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9._-]{1,64}|[0-9A-Fa-f.]*(?::[0-9A-Fa-f.]*){2,8}")
"""A host name that fits into a certificate's common name, or an IP address."""
OPTION_PANELS: Final[Mapping[str, tuple[str, ...]]] = {
    "Domain and account": ("--operator-key", "--quorum", "--region", "--account-id", "--bounded-history"),
    "After a restore": ("--recovery-key", "--take-over"),
    "Address and TLS for clients": ("--host", "--port", "--tls-", "--no-tls", "--public-name"),
    "Database and other hosts": ("--database", "--own-database", "--name", "--address", "--fingerprint"),
    "Modules and hardware": ("--modules", "--device", "--cores", "--strict", "--key-stores", "--attestation-root"),
    "Quotas": ("--request-quota", "--no-request-quota", "--most-keys"),
    "Audit and monitoring": ("--audit-", "--no-audit-", "--events", "--metrics-port"),
    "Object storage": ("--storage", "--weed", "--object-store"),
    "Roles and identity providers": ("--identity", "--no-identity-", "--issuer-host", "--no-issuer-host"),
    "KMIP": ("--kmip",),
}
"""The headings in the help of the commands that set up a host, with the prefixes of their options."""

RootOption = Annotated[
    Path,
    typer.Option(metavar="DIRECTORY", resolve_path=True, help="Root directory of the host, such as that of an image."),
]
LayoutOption = Annotated[
    DeploymentLayout, typer.Option(help="What runs the services. This determines which users own the files.")
]
StrictOption = Annotated[
    bool, typer.Option(help="Whether modules refuse to start on a host that cannot protect their memory.")
]
BoundedHistoryOption = Annotated[
    bool | None,
    typer.Option(
        "--bounded-history",
        help="Require a domain that prunes the tokens of old rotations. Every new installation has one.",
        show_default="bounded",
    ),
]
_LISTEN_ADDRESS_HELP: Final = "The address to listen on. Any address but loopback requires TLS."
ListenAddressOption = Annotated[str, typer.Option("--host", help=_LISTEN_ADDRESS_HELP)]
Port = Annotated[int, typer.Option(min=1, max=65535, help="The port to listen on.")]
TlsCert = Annotated[Path | None, typer.Option(help="Certificate chain, PEM.")]
TlsKey = Annotated[
    Path | None, typer.Option(help="Private key of the certificate, PEM, which the front end's user can read.")
]
PublicName = Annotated[
    str,
    typer.Option(
        metavar="NAME",
        show_default=False,
        help="The name that clients use, if the certificate has several or a wildcard.",
    ),
]
TlsName = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME",
        help="Generate certificates for this host name or address; may be repeated.",
        show_default="none",
    ),
]
AuditArchives = Annotated[
    list[str] | None,
    typer.Option(
        "--audit-archive",
        metavar="DIRECTORY-OR-URL",
        help="Copy the audit trails to this directory, s3://BUCKET/PREFIX or syslog+tls://HOST; may be repeated.",
        show_default="no archive",
    ),
]
AuditKeep = Annotated[int, typer.Option(min=0, metavar="DAYS", help="Days to keep archived audit files on this disk.")]
CoresOption = Annotated[
    int | None,
    typer.Option(
        min=1,
        metavar="NUMBER",
        envvar="KEYSTEAD_CORES",
        help="Cores to use. Determines the number of front ends, authentication services and, on a new host, modules.",
        show_default="all that the host or container allows",
    ),
]
PasswordFile = Annotated[
    Path | None, typer.Option(metavar="FILE", resolve_path=True, help="File with the password of the database.")
]
ObjectStoreUrl = Annotated[
    str | None,
    typer.Option(
        "--object-store",
        metavar="URL",
        help="Run the storage service, and store its objects in this S3-compatible store.",
        show_default="no storage service",
    ),
]
ObjectStoreCredentials = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        resolve_path=True,
        help="File with two lines: the access key ID and the secret access key for the object store.",
    ),
]
IdentityOption = Annotated[
    bool,
    typer.Option("--identity", help="Run the identity service, the endpoint of AWS STS and AWS IAM, on port 7690."),
]
IdentityTlsCert = Annotated[Path | None, typer.Option(help="Certificate chain of the identity service, PEM.")]
IdentityTlsKey = Annotated[
    Path | None, typer.Option(help="Private key of the identity service, PEM, readable only by its user.")
]
IdentityNames = Annotated[
    list[str] | None,
    typer.Option(
        "--identity-name",
        metavar="HOST:PORT",
        help="Name by which clients reach the identity service, which rejects other names; may be repeated.",
        show_default="any but the front end's",
    ),
]
EventsOption = Annotated[
    bool, typer.Option("--events", help="Let accounts look up who used their keys (LookupEvents).")
]
IssuerHosts = Annotated[
    list[str] | None,
    typer.Option(
        "--issuer-host",
        metavar="HOST",
        help="Fetch keys of identity providers from this host, such as token.actions.githubusercontent.com; may be "
        "repeated.",
        show_default="keys come from files",
    ),
]
KmipOption = Annotated[
    bool,
    typer.Option(
        "--kmip", envvar="KEYSTEAD_KMIP", help="Run the KMIP service, for storage systems, hypervisors and databases."
    ),
]
KmipPort = Annotated[
    int | None, typer.Option(min=1, max=65535, help="The port of the KMIP service.", show_default=str(KMIP_PORT))
]
KmipTlsName = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME",
        help="Host name or address for the KMIP service's new certificate; may be repeated.",
        show_default="those of the front end",
    ),
]
KmipTlsCert = Annotated[
    Path | None, typer.Option(help="Certificate chain of the KMIP service, PEM.", show_default="a generated one")
]
KmipTlsKey = Annotated[
    Path | None, typer.Option(help="Private key of the KMIP service, PEM, readable only by its user.")
]
ReplaceAuthorityOption = Annotated[
    bool, typer.Option("--replace-authority", help="Install a certificate even if clients do not trust it yet.")
]
StartOption = Annotated[bool, typer.Option("--start", help="Start the units, now and whenever the host boots.")]
LINK_ADDRESS_OPTION: Final = typer.Option(
    metavar="HOST:PORT", help="Address at which other hosts reach this host's link, which listens on port 7601."
)
LinkAddress = Annotated[str, LINK_ADDRESS_OPTION]
OptionalLinkAddress = Annotated[str | None, LINK_ADDRESS_OPTION]

app = typer.Typer(name="host", help="Add hosts to the domain, and change this host.", no_args_is_help=True)


def parse_kmip_options(
    port: int | None, names: list[str] | None, certificate: Path | None, key: Path | None, *, is_enabled: bool
) -> TlsServerSettings | None:
    """Return the settings of the KMIP service, or None without ``--kmip``; raises UsageError."""
    if not is_enabled:
        if port is not None or names or certificate or key:
            raise UsageError("the --kmip-* options need a KMIP service", "add --kmip")
        return None
    if (certificate is None) != (key is None):
        raise UsageError("TLS needs a certificate and its key", "give both --kmip-tls-cert and --kmip-tls-key")
    if certificate is not None and names:
        raise UsageError(
            "--kmip-tls-cert and --kmip-tls-name cannot be combined", "omit --kmip-tls-name to use your own certificate"
        )
    for name in names or ():
        if _TLS_NAME_PATTERN.fullmatch(name) is None:
            raise UsageError(f"{name!r} is not a host name or address of up to 64 characters", "check --kmip-tls-name")
    port = KMIP_PORT if port is None else port
    return TlsServerSettings(port=port, tls_cert=certificate, tls_key=key, tls_names=tuple(names or ()))


@app.command()
def invite(
    invitation: Annotated[Path, typer.Argument(help="The file to write.")],
    *,
    address: OptionalLinkAddress = None,
    root: RootOption = Path("/"),
) -> Result:
    """Write an invitation file for keystead join on a new host. It contains no secrets."""
    from keystead.admin.provision.setup.join_hosts import write_invitation

    return write_invitation(root, address, invitation)


@app.command("accept")
def accept_new_host(
    application: Annotated[Path, typer.Argument(help="The application of the new host.")],
    *,
    root: RootOption = Path("/"),
    fingerprint: FingerprintOption = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before it replaces a host of the same name.")] = False,
) -> Result:
    """Let this host connect to the services of a new host, as soon as a quorum has approved that host."""
    from keystead.admin.provision.setup.join_hosts import accept_join_request

    return accept_join_request(root, application, fingerprint, yes=yes)


@app.command("grow")
def grow_single_host(
    *,
    name: Annotated[str, typer.Option(help="The name of this host in the domain, such as host-a.")],
    address: Annotated[str, typer.Option(metavar="HOST:PORT", help="Where other hosts reach this one, on port 7601.")],
    database: Annotated[
        str | None,
        typer.Option(metavar="URL", help="An empty PostgreSQL database of yours.", show_default="the built-in cluster"),
    ] = None,
    database_password_file: PasswordFile = None,
) -> Result:
    """Move a running host from SQLite to PostgreSQL, so that other hosts can join. Requests fail for some seconds."""
    from keystead.admin.provision.database.grow import grow_host

    return grow_host(name, address, database, database_password_file)


@app.command("apply")
def apply_settings(
    context: typer.Context,
    *,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would change.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before a change that cuts clients off.")] = False,
    replace_authority: ReplaceAuthorityOption = False,
    data: NewDataOption = DEFAULT_DATA_DIRECTORY,
    root: RootOption = Path("/"),
) -> Result:
    """Apply this host's keystead.toml, and restart the services that need it."""
    from keystead.admin.provision import existing_host, up_settings
    from keystead.admin.provision.changes.apply import ApplyOptions, apply_file
    from keystead.host.config.applied import locate_settings
    from keystead.output.printing import TerminalDialog

    data = _choose_data(context, data, root)
    file = locate_settings(data).file
    if file.parent != data:
        root = file.parents[2]
    elif "--root" not in list_given_options(context):
        return up_settings.apply_settings(data, TerminalDialog(), dry_run=dry_run, yes=yes)
    options = ApplyOptions(dry_run=dry_run, yes=yes, replaces_authority=replace_authority)
    with existing_host.lock(root):
        return apply_file(root, options, TerminalDialog())


@app.command("show")
def show_settings(
    context: typer.Context, *, data: NewDataOption = DEFAULT_DATA_DIRECTORY, root: RootOption = Path("/")
) -> Result:
    """Print the settings in effect, and where each comes from."""
    from keystead.admin.provision.changes import settings_report

    return settings_report.show_settings(_choose_data(context, data, root))


def _choose_data(context: typer.Context, data: Path, root: Path) -> Path:
    return (
        root / STATE_DIRECTORY.relative_to("/")
        if "--root" in list_given_options(context)
        else resolve_data_directory(context, data)
    )


@app.command("password")
def update_database_password(
    file: Annotated[Path, typer.Argument(help="File with the new password of the database.")],
    *,
    root: RootOption = Path("/"),
) -> Result:
    """Update the database password of this host's services, after checking that the database accepts it."""
    from keystead.admin.provision.changes import single_settings
    from keystead.output.printing import TerminalDialog

    return single_settings.replace_password(root, file, TerminalDialog())


@app.command("cores")
def set_core_count(
    number: Annotated[
        int | None, typer.Argument(min=1, help="Number of cores.", show_default="all that the host allows")
    ] = None,
    *,
    root: RootOption = Path("/"),
) -> Result:
    """Set the number of cores for front ends and authentication services, and restart them."""
    from keystead.admin.provision.changes import single_settings
    from keystead.output.printing import TerminalDialog

    return single_settings.set_core_count(root, number or ALL_CORES, TerminalDialog())


@app.command("endpoint")
def change_endpoint(  # noqa: PLR0913, options of a command
    *,
    host: Annotated[
        str | None, typer.Option(help="The address to listen on. Any address but loopback requires TLS.")
    ] = None,
    port: Annotated[int | None, typer.Option(min=1, max=65535, help="The port to listen on.")] = None,
    tls_name: TlsName = None,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    public_name: PublicName = "",
    identity_tls_cert: IdentityTlsCert = None,
    identity_tls_key: IdentityTlsKey = None,
    replace_authority: ReplaceAuthorityOption = False,
    root: RootOption = Path("/"),
) -> Result:
    """Change the address, port or TLS certificate for clients, and restart what serves them. Omitted settings stay."""
    from keystead.admin.provision.changes import host_endpoint
    from keystead.output.printing import TerminalDialog

    options = {
        "host": host,
        "port": port,
        "tls_names": tuple(tls_name or ()),
        "tls_cert": tls_cert,
        "tls_key": tls_key,
        "public_name": public_name,
        "identity_tls_cert": identity_tls_cert,
        "identity_tls_key": identity_tls_key,
    }
    return host_endpoint.change_endpoint(root, options, TerminalDialog(), replaces_authority=replace_authority)


@app.command("declare-encryption")
def declare_disk_encryption(
    description: Annotated[
        str | None, typer.Argument(help='What encrypts the disks, such as "EBS encryption".', show_default=False)
    ] = None,
    *,
    withdraw: Annotated[bool, typer.Option("--withdraw", help="Take the declaration back.")] = False,
    root: RootOption = Path("/"),
) -> Result:
    """Declare that this host's disks and swap space are encrypted in a way that the host cannot see."""
    from keystead.admin.provision.changes import single_settings
    from keystead.output.printing import TerminalDialog

    return single_settings.declare_encryption(root, description, TerminalDialog(), withdraws=withdraw)


@app.command("remove-operator-key")
def remove_operator_key(
    file: Annotated[Path, typer.Argument(help="The operator's key file on this host.")],
    *,
    copy_sha256: Annotated[
        str, typer.Option(metavar="DIGEST", help="What sha256sum prints for the copy on another computer.")
    ],
    root: RootOption = Path("/"),
) -> Result:
    """Delete an operator's key from this host, after testing that the copy is identical."""
    from keystead.admin.provision.changes import operator_keys

    return operator_keys.remove_operator_key(root, file, copy_sha256)


def up(  # noqa: PLR0913, options of a command
    context: typer.Context,
    *,
    data: UpDataOption = DEFAULT_DATA_DIRECTORY,
    host: Annotated[str, typer.Option(envvar="KEYSTEAD_LISTEN_ADDRESS", help=_LISTEN_ADDRESS_HELP)] = "127.0.0.1",
    port: Annotated[
        int, typer.Option(min=0, max=65535, help="The port to listen on; 0 picks a free port.")
    ] = DEFAULT_PORT,
    bounded_history: BoundedHistoryOption = None,  # noqa: ARG001 - read from the given options
    dev: Annotated[
        bool,
        typer.Option(
            "--dev",
            help="Turn on --events and --identity, and let the account of a new data directory view the domain. "
            "Its root user gets the access key ID:SECRET in KEYSTEAD_DEV_ACCESS_KEY, if that is set.",
        ),
    ] = False,
    region: Annotated[
        list[str] | None,
        typer.Option(
            help="Region of the first start; repeat it for further regions, each with its own domain.",
            show_default="us-east-1",
        ),
    ] = None,
    account_id: Annotated[
        str | None, typer.Option(help="Account that the first start creates.", show_default="000000000000")
    ] = None,
    tls_name: TlsName = None,
    tls_cert: TlsCert = None,
    tls_key: Annotated[Path | None, typer.Option(help="Private key of the certificate, PEM.")] = None,
    no_tls: Annotated[  # noqa: ARG001 - read through the context, like the other two
        bool, typer.Option("--no-tls", help="Do not keep the certificate of the last start.")
    ] = False,
    public_name: PublicName = "",
    attestation_root: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE",
            help="Root certificates, PEM, for attestation documents of recipients; may be repeated.",
        ),
    ] = None,
    key_stores: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="HSM clusters and external key proxies for custom key stores, TOML.",
            show_default="no custom key stores",
        ),
    ] = None,
    request_quota: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=RATE",
            help="Requests per second for each account, such as CreateKey=20 or all=inf; may be repeated.",
        ),
    ] = None,
    no_request_quota: Annotated[  # noqa: ARG001
        bool, typer.Option("--no-request-quota", help="Do not keep the request quotas of the last start.")
    ] = False,
    database: Annotated[
        list[str] | None,
        typer.Option(
            metavar="URL",
            envvar="KEYSTEAD_DATABASE",
            help="PostgreSQL database for the repository, such as postgresql://keystead@db.example/keystead; "
            "repeat it for each --region, in the same order.",
            show_default="a SQLite file in the data directory",
        ),
    ] = None,
    most_keys: Annotated[
        int, typer.Option(min=1, metavar="NUMBER", help="Maximum number of keys in an account, in any state.")
    ] = MAX_KEYS_PER_ACCOUNT,
    audit_archive: AuditArchives = None,
    audit_keep: AuditKeep = DEFAULT_AUDIT_RETENTION_DAYS,
    no_audit_archive: Annotated[  # noqa: ARG001
        bool, typer.Option("--no-audit-archive", help="Do not keep the audit archive of the last start.")
    ] = False,
    events: EventsOption = False,
    metrics_port: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=65535,
            help="Port of the loopback address for Prometheus metrics of all processes.",
            show_default="no metrics",
        ),
    ] = None,
    storage: Annotated[
        bool,
        typer.Option("--storage", help="Also run the storage service, an S3 endpoint that encrypts what it stores."),
    ] = False,
    storage_port: Annotated[
        int, typer.Option(min=0, max=65535, help="The port of the storage service; 0 picks a free port.")
    ] = STORAGE_PORT,
    weed: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            envvar="KEYSTEAD_WEED",
            help="Your own build of SeaweedFS, the object store behind --storage.",
            show_default="the one in the storage extra",
        ),
    ] = None,
    identity: Annotated[
        bool,
        typer.Option("--identity", help="Also run the identity service, the endpoint of AWS STS and AWS IAM."),
    ] = False,
    identity_port: Annotated[
        int | None,
        typer.Option(
            min=0,
            max=65535,
            help="The port of the identity service; 0 picks a free port.",
            show_default=f"{IDENTITY_PORT}; with --dev, 90 above --port if that is free",
        ),
    ] = None,
    identity_name: IdentityNames = None,
    no_identity_name: Annotated[  # noqa: ARG001
        bool, typer.Option("--no-identity-name", help="Do not keep the identity service's names of the last start.")
    ] = False,
    issuer_host: IssuerHosts = None,
    no_issuer_host: Annotated[  # noqa: ARG001
        bool, typer.Option("--no-issuer-host", help="Do not keep the issuer hosts of the last start.")
    ] = False,
    kmip: KmipOption = False,
    kmip_port: Annotated[
        int | None,
        typer.Option(
            min=0, max=65535, help="The port of the KMIP service; 0 picks a free port.", show_default=str(KMIP_PORT)
        ),
    ] = None,
    kmip_tls_name: KmipTlsName = None,
    kmip_tls_cert: KmipTlsCert = None,
    kmip_tls_key: KmipTlsKey = None,
    device: DevicesOption = None,
    cores: CoresOption = None,
) -> None:
    """Run all of Keystead on this host.

    The file keystead.toml in the data directory keeps every option but --dev and a port of 0. To turn something off,
    edit that file.

    Example: keystead up --dev
    """
    from keystead.admin.provision.up import run_all_services
    from keystead.admin.provision.up_options import UpOptions

    given = list_given_options(context) - (set() if kmip else {"--kmip"})  # KEYSTEAD_KMIP may be false
    has_kmip_option = any(option.startswith("--kmip") for option in given)
    options = UpOptions(
        data=data,
        host=host,
        port=port,
        regions=tuple(region or ()),
        account_id=account_id,
        tls_names=tuple(tls_name or ()),
        tls_cert=tls_cert,
        tls_key=tls_key,
        public_name=public_name,
        request_quotas=tuple(request_quota or ()),
        most_keys=most_keys,
        attestation_roots=tuple(attestation_root or ()),
        key_stores=key_stores,
        databases=tuple(database or ()),
        audit_archives=tuple(audit_archive or ()),
        audit_keep=audit_keep,
        events=events,
        metrics_port=metrics_port,
        storage=storage,
        storage_port=storage_port,
        weed=weed,
        identity=identity,
        identity_port=IDENTITY_PORT if identity_port is None else identity_port,
        is_development=dev,
        identity_names=tuple(identity_name or ()),
        issuer_hosts=tuple(issuer_host or ()),
        kmip=parse_kmip_options(kmip_port, kmip_tls_name, kmip_tls_cert, kmip_tls_key, is_enabled=has_kmip_option),
        devices=tuple(device or ()),
        cores=cores or ALL_CORES,
        given=given,
    )
    raise typer.Exit(run_all_services(options))


def init(  # noqa: PLR0913, options of a command
    context: typer.Context,
    *,
    operator_key: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE",
            help="Key of the operator who governs the domain; created if it does not exist. Keep it on another host. "
            "Repeat the option for several operators: each is named after the key file. Not needed after a restore.",
        ),
    ] = None,
    recovery_key: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE", help="After a restore, or for Kubernetes: encrypt new backups to this key; may be repeated."
        ),
    ] = None,
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over",
            help="After a restore: take over the HSMs, backup target, audit archive and object store without asking.",
        ),
    ] = False,
    settings: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Begin with the settings in this keystead.toml. Other options win."),
    ] = None,
    bounded_history: BoundedHistoryOption = None,  # noqa: ARG001 - read from the given options
    quorum: Annotated[
        int | None,
        typer.Option(
            min=1, metavar="NUMBER", help="Number of operators who must sign a change.", show_default="more than half"
        ),
    ] = None,
    layout: LayoutOption = DeploymentLayout.SYSTEMD,
    root: RootOption = Path("/"),
    region: Annotated[str | None, typer.Option(help="Region of the keys.", show_default="us-east-1")] = None,
    account_id: Annotated[
        str | None, typer.Option(help="ID of the first account.", show_default="000000000000")
    ] = None,
    name: Annotated[
        str,
        typer.Option(help="Name of this host in the domain, if others are to join it.", show_default="no other hosts"),
    ] = "",
    address: OptionalLinkAddress = None,
    modules: Annotated[
        int | None,
        typer.Option(min=2, max=64, help="Number of security modules.", show_default="one per two cores, at least 2"),
    ] = None,
    device: DevicesOption = None,
    cores: CoresOption = None,
    strict: StrictOption = True,
    host: ListenAddressOption = "127.0.0.1",
    port: Port = DEFAULT_PORT,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    public_name: PublicName = "",
    tls_name: TlsName = None,
    audit_archive: AuditArchives = None,
    audit_keep: AuditKeep = DEFAULT_AUDIT_RETENTION_DAYS,
    events: EventsOption = False,
    object_store: ObjectStoreUrl = None,
    object_store_credentials: ObjectStoreCredentials = None,
    identity: IdentityOption = False,
    identity_tls_cert: IdentityTlsCert = None,
    identity_tls_key: IdentityTlsKey = None,
    identity_name: IdentityNames = None,
    issuer_host: IssuerHosts = None,
    kmip: KmipOption = False,
    kmip_port: KmipPort = None,
    kmip_tls_name: KmipTlsName = None,
    kmip_tls_cert: KmipTlsCert = None,
    kmip_tls_key: KmipTlsKey = None,
    database: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="PostgreSQL database for the repository, such as postgresql://keystead@db.example/keystead.",
            show_default="a SQLite file",
        ),
    ] = None,
    own_database: Annotated[
        bool,
        typer.Option(
            "--own-database",
            help="Run PostgreSQL on this host and on each that joins it, with Patroni and etcd for failover.",
        ),
    ] = False,
    database_password_file: PasswordFile = None,
    credentials: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Write the root user's access key to this file, as an AWS credentials file.",
            show_default="credentials, beside the operator's key",
        ),
    ] = None,
    start: StartOption = False,
) -> Result:
    """Set up the first production host, on which each service runs as its own user."""
    from keystead.admin.provision.database.database_setup import select_database_url
    from keystead.admin.provision.setup import chosen_settings
    from keystead.admin.provision.setup.compose_host import initialize_containers
    from keystead.admin.provision.setup.host_options import HostOptions
    from keystead.admin.provision.setup.init import initialize_host
    from keystead.host.compose import has_shipped_file

    options = HostOptions(
        layout=layout,
        root=root,
        region=region,
        account_id=account_id,
        name=name,
        address=address or "",
        modules=modules or 0,
        cores=cores or ALL_CORES,
        strict=strict,
        database=select_database_url(database, is_own=own_database),
        database_password=database_password_file,
        host=host,
        port=port,
        tls_cert=tls_cert,
        tls_key=tls_key,
        public_name=public_name,
        tls_names=tuple(tls_name or ()),
        devices=tuple(device or ()),
        audit_archives=tuple(audit_archive or ()),
        audit_keep=audit_keep,
        events=events,
        object_store=object_store,
        object_store_credentials=object_store_credentials,
        identity=identity,
        identity_tls_cert=identity_tls_cert,
        identity_tls_key=identity_tls_key,
        identity_names=tuple(identity_name or ()),
        issuer_hosts=tuple(issuer_host or ()),
        kmip=parse_kmip_options(kmip_port, kmip_tls_name, kmip_tls_cert, kmip_tls_key, is_enabled=kmip),
        quorum=quorum or len(operator_key or ()) // 2 + 1,
        recovery_keys=tuple(file.absolute() for file in recovery_key or ()),
        takes_over=take_over,
        start=start,
        given=list_given_options(context),
    )
    initialize = initialize_containers if has_shipped_file() and root == Path("/") else initialize_host
    return initialize(chosen_settings.add_given_file(options, settings), operator_key or (), credentials)


def join(  # noqa: PLR0913, options of a command
    context: typer.Context,
    invitation: Annotated[Path, typer.Argument(help="The file that keystead host invite wrote.")],
    *,
    name: Annotated[str, typer.Option(help="Name of this host in the domain.")],
    address: LinkAddress,
    layout: LayoutOption = DeploymentLayout.SYSTEMD,
    root: RootOption = Path("/"),
    modules: Annotated[
        int | None, typer.Option(min=1, max=64, help="Number of security modules.", show_default="one per two cores")
    ] = None,
    device: DevicesOption = None,
    cores: CoresOption = None,
    strict: StrictOption = True,
    host: ListenAddressOption = "127.0.0.1",
    port: Port = DEFAULT_PORT,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    public_name: PublicName = "",
    tls_name: TlsName = None,
    audit_archive: AuditArchives = None,
    audit_keep: AuditKeep = DEFAULT_AUDIT_RETENTION_DAYS,
    events: EventsOption = False,
    object_store: ObjectStoreUrl = None,
    object_store_credentials: ObjectStoreCredentials = None,
    identity: IdentityOption = False,
    identity_tls_cert: IdentityTlsCert = None,
    identity_tls_key: IdentityTlsKey = None,
    identity_name: IdentityNames = None,
    issuer_host: IssuerHosts = None,
    kmip: KmipOption = False,
    kmip_port: KmipPort = None,
    kmip_tls_name: KmipTlsName = None,
    kmip_tls_cert: KmipTlsCert = None,
    kmip_tls_key: KmipTlsKey = None,
    database: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="The domain's PostgreSQL database, as this host reaches it.",
            show_default="the one in the invitation",
        ),
    ] = None,
    database_password_file: PasswordFile = None,
    fingerprint: FingerprintOption = None,
    start: StartOption = False,
) -> Result:
    """Set up an additional host, and write its request to join the domain."""
    from keystead.admin.provision.setup.host_options import HostOptions
    from keystead.admin.provision.setup.join_hosts import join_domain, read_invitation

    invited = read_invitation(invitation, fingerprint)
    options = HostOptions(
        layout=layout,
        root=root,
        region=invited.region,
        account_id=invited.account_id,
        name=name,
        address=address,
        modules=modules or 0,
        cores=cores or ALL_CORES,
        strict=strict,
        database=database or invited.repository,
        database_password=database_password_file,
        host=host,
        port=port,
        tls_cert=tls_cert,
        tls_key=tls_key,
        public_name=public_name,
        tls_names=tuple(tls_name or ()),
        devices=tuple(device or ()),
        audit_archives=tuple(audit_archive or ()),
        audit_keep=audit_keep,
        events=events,
        object_store=object_store,
        object_store_credentials=object_store_credentials,
        identity=identity,
        identity_tls_cert=identity_tls_cert,
        identity_tls_key=identity_tls_key,
        identity_names=tuple(identity_name or ()),
        issuer_hosts=tuple(issuer_host or ()),
        kmip=parse_kmip_options(kmip_port, kmip_tls_name, kmip_tls_cert, kmip_tls_key, is_enabled=kmip),
        start=start,
        given=list_given_options(context),
    )
    return join_domain(options, invited)
