"""A client program that encrypts objects itself, with the Amazon S3 Encryption Client, and prints JSON.

It runs in the environment of the clients; ``keystead env`` sets endpoints and credentials.
"""

import json
import sys

import boto3
from s3_encryption import S3EncryptionClient, S3EncryptionClientConfig
from s3_encryption.materials.kms_keyring import KmsKeyring

CONTEXT = {"purpose": "clients"}


def main() -> None:
    """Store an object and read it, with and without the client's own encryption."""
    arguments = json.loads(sys.argv[1])
    named = {"Bucket": arguments["bucket"], "Key": "sealed twice"}
    storage = boto3.client("s3")
    sealing = S3EncryptionClient(
        storage, S3EncryptionClientConfig(keyring=KmsKeyring(boto3.client("kms"), arguments["key"]))
    )
    sealing.put_object(**named, Body=arguments["text"].encode(), EncryptionContext=CONTEXT)
    opened = sealing.get_object(**named, EncryptionContext=CONTEXT)["Body"].read()
    stored = boto3.client("s3").get_object(**named)["Body"].read()
    print(json.dumps({"opened": opened.decode(), "has plaintext": arguments["text"].encode() in stored}))


main()
