"""``keystead objects``: what customers do with stored objects beyond the API of Amazon S3."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import AsJson

app = typer.Typer(name="objects", help="Objects in the storage service.", no_args_is_help=True)


@app.command()
def rewrap(
    bucket: Annotated[str, typer.Argument(help="The bucket.")],
    *,
    prefix: Annotated[str, typer.Option(help="Only objects whose names begin with this.")] = "",
    key_id: Annotated[
        str, typer.Option(help="The KMS key to protect them from now on; by default each keeps its own.")
    ] = "",
    progress: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Write the progress here; the same command continues from it."),
    ] = None,
    rate: Annotated[float | None, typer.Option(min=0.1, help="Objects per second at most.")] = None,
    as_json: AsJson = False,
) -> None:
    """Encrypt the data keys of objects and their versions again, after their KMS key was rotated or replaced."""
    from keystead.admin.rewrapping_objects import rewrap_objects

    raise typer.Exit(rewrap_objects(bucket, prefix, key_id, progress, rate, as_json=as_json))


@app.command()
def decrypt(
    source: Annotated[str, typer.Argument(metavar="s3://BUCKET/KEY", help="The object, as clients name it.")],
    target: Annotated[Path, typer.Argument(help="The file to write.")],
    *,
    object_store: Annotated[str, typer.Option(metavar="URL", help="The object store, or another with a copy of it.")],
    credentials: Annotated[
        Path,
        typer.Option(metavar="FILE", help="Access key id and secret access key for it, on a line each."),
    ],
    region: Annotated[str, typer.Option(help="The region that requests to it are signed for.")] = "us-east-1",
    version_id: Annotated[str, typer.Option(help="A version of the object; by default the newest.")] = "",
    as_json: AsJson = False,
) -> None:
    """Read an object without the storage service, with your own permission to decrypt with its KMS key."""
    from keystead.host.object_store import read_signer, require_packages

    require_packages()
    from keystead.admin.decrypting_objects import decrypt_object, object_name

    signer = read_signer(credentials, region)
    raise typer.Exit(decrypt_object(object_name(source, version_id), target, object_store, signer, as_json=as_json))


@app.command("check-store")
def check_store(
    *,
    object_store: Annotated[str, typer.Option(metavar="URL", help="The S3-compatible object store to check.")],
    credentials: Annotated[
        Path,
        typer.Option(metavar="FILE", help="Its access key id and secret access key, one per line."),
    ],
    region: Annotated[str, typer.Option(help="The region that requests to it are signed for.")] = "us-east-1",
    as_json: AsJson = False,
) -> None:
    """Try what the storage service needs of an object store, in temporary buckets, and report what is safe there."""
    from keystead.host.object_store import read_signer, require_packages

    require_packages()
    from keystead.admin.store_check.command import check_store

    raise typer.Exit(check_store(object_store, read_signer(credentials, region), as_json=as_json))
