"""Reaches the object store behind the storage service."""

import tomllib

import boto3
from botocore.config import Config


def create_object_store_client(service):
    """Return a client of the store behind the service, like that of its administrator."""
    configuration = tomllib.loads((service.data / "run" / "storage.toml").read_text())
    identifier, secret = (service.data / configuration["object_store_credentials"]).read_text().split()
    return boto3.client(
        "s3",
        endpoint_url=configuration["object_store"],
        region_name="us-east-1",
        aws_access_key_id=identifier,
        aws_secret_access_key=secret,
        config=Config(s3={"addressing_style": "path"}),
    )
