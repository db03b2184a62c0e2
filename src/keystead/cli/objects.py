"""``keystead objects``: operations on stored objects that the Amazon S3 API does not offer."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.files import ForceOption
from keystead.cli.ignored_options import list_given_options
from keystead.cli.options import DataOption
from keystead.errors import UsageError
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

app = typer.Typer(
    name="objects", help="Rewrap or decrypt stored objects, and check or repair an object store.", no_args_is_help=True
)


@app.command()
def rewrap(
    context: typer.Context,
    bucket: Annotated[str, typer.Argument(help="The bucket.")],
    *,
    prefix: Annotated[str, typer.Option(help="Only objects whose names begin with this prefix.")] = "",
    key_id: Annotated[
        str,
        typer.Option(
            help="Name, ID or ARN of the new KMS key. Default: each object's current key.",
            autocompletion=complete_key_name,
        ),
    ] = "",
    progress: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Save progress to this file, so that running the command again resumes."),
    ] = None,
    rate: Annotated[float | None, typer.Option(min=0.1, help="Maximum number of objects per second.")] = None,
) -> Result:
    """Re-encrypt the data keys of objects and their versions, after their KMS key was rotated or replaced."""
    from keystead.admin.objects.rewrap import rewrap_objects

    # With an unset shell variable, the objects would keep the key that is about to be deleted.
    if not key_id and "--key-id" in list_given_options(context):
        raise UsageError("nothing was rewrapped, because --key-id is empty", "name the new key, or omit the option")
    return rewrap_objects(bucket, prefix, key_id, progress, rate)


@app.command()
def decrypt(
    source: Annotated[
        str, typer.Argument(metavar="s3://BUCKET/KEY", help="The object's bucket and key, as clients see them.")
    ],
    target: Annotated[Path, typer.Argument(help="The file to write.")],
    *,
    object_store: Annotated[str, typer.Option(metavar="URL", help="The object store, or a replica of it.")],
    credentials: Annotated[
        Path,
        typer.Option(metavar="FILE", help="File with the store's access key ID and secret access key, one per line."),
    ],
    region: Annotated[str, typer.Option(help="Signing region for requests to the store.")] = "us-east-1",
    version_id: Annotated[str, typer.Option(help="Version of the object. Default: the newest.")] = "",
    force: ForceOption = False,
) -> Result:
    """Download and decrypt an object without the storage service. You need permission to decrypt with its KMS key."""
    from keystead.host.object_store import load_request_signer, require_packages

    require_packages()
    from keystead.admin.objects.decrypt import decrypt_object, parse_object_url

    signer = load_request_signer(credentials, region)
    return decrypt_object(parse_object_url(source, version_id), target, object_store, signer, force=force)


@app.command("check-store")
def check_store(
    *,
    object_store: Annotated[str, typer.Option(metavar="URL", help="The S3-compatible object store to check.")],
    credentials: Annotated[
        Path,
        typer.Option(metavar="FILE", help="File with the store's access key ID and secret access key, one per line."),
    ],
    region: Annotated[str, typer.Option(help="Signing region for requests to the store.")] = "us-east-1",
) -> Result:
    """Test the object store features that the storage service needs, in temporary buckets. Report what is safe."""
    from keystead.host.object_store import load_request_signer, require_packages

    require_packages()
    from keystead.admin.objects.store_check.command import check_store

    return check_store(object_store, load_request_signer(credentials, region))


@app.command()
def repair(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    object_store: Annotated[
        str, typer.Option(metavar="URL", help="Your own SeaweedFS. Default: the one in the data directory.")
    ] = "",
    credentials: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="File with the store's access key ID and secret access key, one per line."),
    ] = None,
    region: Annotated[str, typer.Option(help="Signing region for requests to the store.")] = "us-east-1",
    filer: Annotated[str, typer.Option(metavar="URL", help="URL or Unix socket of your own SeaweedFS's filer.")] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only report what needs repair.")] = False,
) -> Result:
    """Find and repair versions that share their content in SeaweedFS, so that deleting one would destroy the other."""
    from keystead.host.object_store import require_packages

    require_packages()
    from keystead.admin.objects.repair import repair_embedded_store, repair_store

    if not (object_store or credentials or filer):
        return repair_embedded_store(data, is_dry_run=dry_run)
    if not object_store or credentials is None or not (filer or dry_run):
        raise UsageError(
            "the options for your own object store are incomplete",
            "pass --object-store, --credentials, and either --filer or --dry-run",
        )
    return repair_store(object_store, credentials, region, filer, is_dry_run=dry_run)
