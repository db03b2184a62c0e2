"""``keystead kmip``: manages the clients of the KMIP service."""

from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.connection_options import add_connection_options
from keystead.cli.options import DataOption
from keystead.errors import UsageError
from keystead.host.client_options import ConnectionOptions
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result

_AES_KEY_BITS: Final = (128, 192, 256)

ClientArgument = Annotated[str, typer.Argument(help="Name of the client, which is a user: NAME, or the user's ARN.")]
DirectoryOption = Annotated[
    Path | None,
    typer.Option("--output", "-o", metavar="DIRECTORY", help="Write the files for the client here."),
]
CertificateOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE", help="Register this certificate, PEM or DER.", show_default="a new self-signed certificate"
    ),
]
DaysOption = Annotated[
    int | None,
    typer.Option(
        min=1, max=36_500, metavar="NUMBER", help="Days until a new certificate expires.", show_default="1825"
    ),
]

RsaOption = Annotated[bool, typer.Option("--rsa", help="Create an RSA key, for a client that cannot use ECDSA.")]

app = typer.Typer(name="kmip", help="Manage KMIP clients, their certificates and named keys.", no_args_is_help=True)


@app.command("add-client")
def add_client(
    name: ClientArgument,
    *,
    output: DirectoryOption = None,
    certificate: CertificateOption = None,
    days: DaysOption = None,
    uses_rsa: RsaOption = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Create a user with a client certificate, and print the settings that the client needs."""
    from keystead.admin.kmip.clients import CertificateOptions, register_certificate

    options = CertificateOptions(output, certificate, days, uses_rsa)
    return register_certificate(data, name, options, is_renewal=False)


@app.command()
def renew(
    name: ClientArgument,
    *,
    output: DirectoryOption = None,
    certificate: CertificateOption = None,
    days: DaysOption = None,
    uses_rsa: RsaOption = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Give a client another certificate. Its other certificates stay valid until they expire or are revoked."""
    from keystead.admin.kmip.clients import CertificateOptions, register_certificate

    options = CertificateOptions(output, certificate, days, uses_rsa)
    return register_certificate(data, name, options, is_renewal=True)


@app.command()
def revoke(
    name: ClientArgument,
    *,
    fingerprint: Annotated[str | None, typer.Option(help="SHA-256 fingerprint of the certificate to revoke.")] = None,
    revokes_all: Annotated[bool, typer.Option("--all", help="Revoke all certificates of the client.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Revoke a client's certificate. This also affects open connections. The client's objects are not deleted."""
    from keystead.admin.kmip.clients import revoke_certificates

    if revokes_all == (fingerprint is not None):
        raise UsageError("it is unclear which certificates to revoke", "give either --fingerprint or --all")
    return revoke_certificates(data, name, fingerprint)


@app.command("list-clients")
def list_clients(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """List the clients with their certificates."""
    from keystead.admin.kmip import clients

    return clients.list_clients(data)


@app.command("restore-policy")
def restore_policy(
    name: ClientArgument,
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before removing a Deny.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Give a client the policy that add-client gave it, in place of its inline policy kmip."""
    from keystead.admin.kmip import clients

    return clients.restore_policy(data, name, yes=yes)


@app.command("add-rsa-certificate")
def add_rsa_certificate(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Give the KMIP service a second certificate, for clients that cannot use ECDSA, and print it."""
    from keystead.admin.kmip import rsa_certificate

    return rsa_certificate.add_rsa_certificate(data)


@app.command("add-to-kubernetes")
def add_to_kubernetes(
    objects: Annotated[
        Path,
        typer.Argument(
            help="Output of: kubectl get configmap/keystead-configuration secret/keystead-cryptography --output json"
        ),
    ],
    *,
    output: Annotated[
        Path, typer.Option("--output", "-o", metavar="DIRECTORY", help="Write the objects and public keys here.")
    ],
    kmip_tls_name: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="A name of the service outside the cluster. Can be repeated."),
    ] = None,
) -> Result:
    """Write the Kubernetes objects that add the KMIP service to an installation, and print the next commands."""
    from keystead.admin.kmip import kubernetes
    from keystead.cli.host import parse_kmip_options

    parse_kmip_options(None, kmip_tls_name, None, None, is_enabled=True)  # rejects invalid names
    return kubernetes.add_to_kubernetes(objects, output, kmip_tls_name or ())


@app.command("import")
def import_objects(  # noqa: PLR0913, options of a command
    source: Annotated[str, typer.Argument(help="The old KMIP server: HOST or HOST:PORT.")],
    *,
    source_ca: Annotated[Path, typer.Option(metavar="FILE", help="The certificates that verify the old server.")],
    certificate: Annotated[Path, typer.Option(metavar="FILE", help="The certificate that the client uses there.")],
    key: Annotated[Path, typer.Option(metavar="FILE", help="The private key of that certificate.")],
    source_name: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="The name in the old server's certificate.", show_default="its host"),
    ] = None,
    target: Annotated[
        str | None, typer.Option(metavar="HOST:PORT", help="Keystead's KMIP service.", show_default="this host's")
    ] = None,
    target_ca: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Keystead's ca.pem.", show_default="this host's")
    ] = None,
    target_certificate: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="The client's certificate for Keystead.", show_default="the same"),
    ] = None,
    target_key: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The private key of that certificate.")
    ] = None,
    identifiers: Annotated[
        list[str] | None, typer.Option("--id", metavar="ID", help="Copy only this object. Can be repeated.")
    ] = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Copy a client's objects from another KMIP server, with their IDs, and compare them. Can be repeated."""
    from keystead.admin.kmip import import_objects as command
    from keystead.admin.kmip.connection import ServerAccess

    if (target_certificate is None) != (target_key is None):
        raise UsageError("TLS needs a certificate and its key", "give both --target-certificate and --target-key")
    address, authority = command.locate_target(data, target, target_ca)
    old = ServerAccess(address=source, authority=source_ca, certificate=certificate, key=key, tls_name=source_name)
    new = ServerAccess(
        address=address, authority=authority, certificate=target_certificate or certificate, key=target_key or key
    )
    return command.import_objects(old, new, identifiers or (), TerminalDialog())


@app.command("create-key")
@add_connection_options
def create_key(
    client: Annotated[str, typer.Argument(help="Name of the client, in the account of your AWS credentials.")],
    name: Annotated[str, typer.Argument(help="The name by which the client locates the key.")],
    *,
    bits: Annotated[int, typer.Option(metavar="NUMBER", help="Length of the key: 128, 192 or 256.")] = 256,
    connection: ConnectionOptions,
) -> Result:
    """Create a named AES key for a client that does not create its own, such as Ceph, and print its ID."""
    from keystead.admin.kmip.create_key import create_named_key

    if bits not in _AES_KEY_BITS:
        raise UsageError(f"{bits} bits is not a valid AES key size", "set --bits to 128, 192 or 256")
    return create_named_key(connection, client, name, bits)
