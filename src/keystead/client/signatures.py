"""``keystead sign``, ``keystead verify`` and ``keystead key public``: detached signatures that OpenSSL can verify."""

import hashlib
import re
from base64 import b64decode
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.client import streams
from keystead.client.connection import connect
from keystead.client.key_names import expand_key_name
from keystead.client.kms_client import KmsClient
from keystead.core.key_text import decode_binary_value, format_pem
from keystead.core.keys import specs
from keystead.core.text import to_utf8
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.primitives import public_keys

_MAX_RAW_MESSAGE_BYTES: Final = 4096
"""The limit of the KMS API for a message that is not a digest."""
_MAX_SMALL_FILE_BYTES: Final = 64 * 1024
"""No signature or public key is longer."""
_CHUNK_BYTES: Final = 256 * 1024
_DEFAULT_RSA_ALGORITHM: Final = "RSASSA_PKCS1_V1_5_SHA_256"
"""What ``openssl dgst -sha256`` verifies without further options."""
_DIGEST_ALGORITHM_PATTERN: Final = re.compile(r"(?:RSASSA|ECDSA)_.*SHA_(256|384|512)")
_TEXT_PATTERN: Final = re.compile(rb"[\s -~]*")


class SignatureOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that signing and verifying share."""

    source: str
    signature: str | None
    """The signature's file; None for the source's name with ``.sig``."""
    algorithm: str | None
    as_json: bool

    def choose_signature_file(self) -> str:
        """Return the name of the signature's file; raises UsageError."""
        if self.signature is None and self.source == streams.STANDARD_STREAM_ARGUMENT:
            raise errors.UsageError("standard input has no name for its signature", "name the signature's file")
        return self.signature or f"{self.source}.sig"


def sign_file(connection: ConnectionOptions, key: str, options: SignatureOptions, *, force: bool) -> int:
    """Sign a file or standard input, and write the signature; raises OperatorError."""
    output = options.choose_signature_file()
    if options.as_json and streams.is_standard_output(output):
        raise errors.UsageError("with --json, the signature cannot also go to standard output", "name a file")
    if Path(output).exists() and Path(options.source).exists() and Path(output).samefile(options.source):
        raise errors.UsageError(f"the signature would replace {options.source}", "name another file with --output")
    with (
        streams.open_source(options.source) as source,
        connect(connection) as client,
        streams.open_output(output, source, force=force) as target,
    ):
        if target.isatty():
            raise errors.UsageError("refusing to write a signature to a terminal", "name a file with --output")
        arn, algorithm = _describe_signing_key(client, key, options.algorithm)
        kind, message = _read_message(source, algorithm)
        response = client.request("Sign", KeyId=arn, Message=message, MessageType=kind, SigningAlgorithm=algorithm)
        target.write(b64decode(response["Signature"]))
    if options.as_json:
        print_json({"signature": output, "key": arn, "algorithm": algorithm})
    else:
        print_message(f"signed with {arn} and {algorithm}: {output}")
    return ExitStatus.DONE


def verify_with_service(connection: ConnectionOptions, key: str, options: SignatureOptions) -> int:
    """Have the service verify a signature; raises ForbiddenError if it is invalid, and OperatorError."""
    signature = _read_signature(options.choose_signature_file())
    with streams.open_source(options.source) as source, connect(connection) as client:
        arn, algorithm = _describe_signing_key(client, key, options.algorithm)
        kind, message = _read_message(source, algorithm)
        signature = public_keys.normalize_signature(algorithm, signature)
        try:
            response = client.request(
                "Verify", KeyId=arn, Message=message, MessageType=kind, Signature=signature, SigningAlgorithm=algorithm
            )
        except errors.ServiceError as error:
            if error.code != "KMSInvalidSignatureException":
                raise
            if algorithm.startswith("RSASSA_PSS"):
                raise errors.ForbiddenError(
                    f"the signature of {streams.describe_source(options.source)} is not valid for {arn} and "
                    f"{algorithm}, or its salt is not as long as the digest, which the service requires",
                    "do not trust the file unless it verifies with --public-key, which accepts every salt; "
                    f"write that key with: {format_command('key', 'public', key)}",
                ) from None
            response = {}
    return _report_verification(options, arn, algorithm, is_valid=response.get("SignatureValid") is True)


def verify_offline(public_key_file: str, options: SignatureOptions) -> int:
    """Verify a signature with a public key file; raises ForbiddenError if it is invalid, and OperatorError."""
    signature = _read_signature(options.choose_signature_file())
    public = _read_binary_value(public_key_file)
    try:
        spec = public_keys.identify_signing_key_spec(public)
    except (errors.FormatError, ValueError):
        raise errors.ForbiddenError(
            f"{public_key_file} is not a public key for signatures",
            f"write one with: {format_command('key', 'public', 'KEY')}",
        ) from None
    algorithm = _choose_algorithm(specs.ALGORITHMS[spec][specs.SIGN_VERIFY], options.algorithm)
    with streams.open_source(options.source) as source:
        kind, message = _read_message(source, algorithm)
    signature = public_keys.normalize_signature(algorithm, signature)
    try:
        public_keys.verify(public, algorithm, kind, message, signature, allows_any_salt=True)
    except errors.SignatureError:
        return _report_verification(options, public_key_file, algorithm, is_valid=False)
    return _report_verification(options, public_key_file, algorithm, is_valid=True)


def print_public_key(connection: ConnectionOptions, key: str, *, as_json: bool) -> int:
    """Print the public key of an asymmetric key in PEM; raises OperatorError."""
    with connect(connection) as client:
        response = client.request("GetPublicKey", KeyId=expand_key_name(key))
    pem = format_pem("PUBLIC KEY", response["PublicKey"]).decode()
    if as_json:
        print_json({"key": response["KeyId"], "public_key": pem})
    else:
        print_lines(*pem.splitlines())
    return ExitStatus.DONE


def _describe_signing_key(client: KmsClient, key: str, algorithm: str | None) -> tuple[str, str]:
    """Return a key's ARN, and the algorithm to use with it."""
    metadata = client.request("DescribeKey", KeyId=expand_key_name(key))["KeyMetadata"]
    if metadata["KeyUsage"] != specs.SIGN_VERIFY:
        raise errors.ForbiddenError(
            f"the key {key} has the usage {metadata['KeyUsage']}, so it has no signatures",
            f"create a signing key: "
            f"{format_command('key', 'create', 'NAME', '--spec', 'ECC_NIST_P256', '--usage', 'SIGN_VERIFY')}",
        )
    return metadata["Arn"], _choose_algorithm(metadata["SigningAlgorithms"], algorithm)


def _choose_algorithm(supported: Sequence[str], chosen: str | None) -> str:
    if chosen is None:
        return _DEFAULT_RSA_ALGORITHM if _DEFAULT_RSA_ALGORITHM in supported else supported[0]
    if chosen not in supported:
        raise errors.UsageError(f"the key does not support the algorithm {chosen}", f"use {' or '.join(supported)}")
    return chosen


def _read_message(source: streams.CountingSource, algorithm: str) -> tuple[str, bytes]:
    """Return the message type and the message: the input's digest if the algorithm allows that, else the input."""
    match = _DIGEST_ALGORITHM_PATTERN.fullmatch(algorithm)
    if match is None:
        message = _read_at_most(source, _MAX_RAW_MESSAGE_BYTES + 1)
        if not 0 < len(message) <= _MAX_RAW_MESSAGE_BYTES:
            raise errors.ForbiddenError(
                f"{algorithm} takes only inputs of 1 to {_MAX_RAW_MESSAGE_BYTES} bytes",
                "for any size, use a key with the spec ECC_NIST_P256 or RSA_3072",
            )
        return "RAW", message
    digest = hashlib.new(f"sha{match[1]}")
    streams.write_with_progress(iter(lambda: source.read(_CHUNK_BYTES), b""), source, digest.update)
    return "DIGEST", digest.digest()


def _read_signature(name: str) -> bytes:
    signature = _read_binary_value(name)
    if _TEXT_PATTERN.fullmatch(to_utf8(signature)):
        raise errors.ForbiddenError(
            f"{streams.describe_source(name)} is not a signature, so nothing was verified",
            "name a file with only the signature, in binary, Base64 or hexadecimal",
        )
    return signature


def _read_binary_value(name: str) -> bytes:
    with streams.open_source(name) as source:
        content = _read_at_most(source, _MAX_SMALL_FILE_BYTES + 1)
    if len(content) > _MAX_SMALL_FILE_BYTES:
        raise errors.ForbiddenError(
            f"{streams.describe_source(name)} is too large for a signature or a public key", "check the path"
        )
    return decode_binary_value(content)


def _read_at_most(source: streams.CountingSource, size: int) -> bytes:
    content = b""
    while len(content) < size and (chunk := source.read(size - len(content))):
        content += chunk
    return content


def _report_verification(options: SignatureOptions, key: str, algorithm: str, *, is_valid: bool) -> int:
    name = streams.describe_source(options.source)
    if not is_valid:
        raise errors.ForbiddenError(
            f"the signature of {name} is not valid for {key} and {algorithm}",
            "do not trust the file; if it was signed with another algorithm, name that with --algorithm",
        )
    if options.as_json:
        print_json({"valid": True, "key": key, "algorithm": algorithm})
    else:
        print_lines(f"the signature of {name} is valid for {key}")
    return ExitStatus.DONE
