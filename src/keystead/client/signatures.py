"""``keystead sign``, ``keystead verify`` and ``keystead key public``: detached signatures that OpenSSL can verify."""

import hashlib
import os
import re
import stat
import sys
from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead import errors
from keystead.client import streams
from keystead.client.connection import connect, explain_service_errors
from keystead.client.input_files import InputFile
from keystead.client.key_names import expand_key_name
from keystead.client.kms_client import KmsClient
from keystead.client.many_files import OVERWRITE_ADVICE, REPEAT_ADVICE, SIGNATURE_SUFFIX, Batch, FileResult, is_fatal
from keystead.core.key_text import decode_binary_value, format_pem
from keystead.core.keys import specs
from keystead.core.text import decode_text
from keystead.host.access_lists import copy_access_list
from keystead.host.advice import format_command
from keystead.host.arguments import parse_choice
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import PRIVATE_FILE_MODE, PUBLIC_FILE_MODE, create_output_file
from keystead.output.result import Remark, Result
from keystead.primitives import presence

_MAX_RAW_MESSAGE_BYTES: Final = 4096
"""The limit of the KMS API for a message that is not a digest."""
_MAX_SMALL_FILE_BYTES: Final = 64 * 1024
"""No signature or public key is longer."""
_READ_PERMISSIONS: Final = stat.S_IRUSR | stat.S_IRGRP | stat.S_IROTH
_CHUNK_BYTES: Final = 256 * 1024
_DEFAULT_RSA_ALGORITHM: Final = "RSASSA_PKCS1_V1_5_SHA_256"
"""What ``openssl dgst -sha256`` verifies without further options."""
_DIGEST_ALGORITHM_PATTERN: Final = re.compile(r"(?:RSASSA|ECDSA)_.*SHA_(256|384|512)")
_DISTRUST_ADVICE: Final = "do not trust the file; if it was signed with another algorithm, name that with --algorithm"
_TEXT_PATTERN: Final = re.compile(r"[\s -~]*", re.ASCII)


class SignatureOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that signing and verifying share."""

    key: str
    """A key of the service, or if ``is_offline``, the file of a public key."""
    algorithm: str | None = None
    is_offline: bool = False
    force: bool = False
    exclude: Sequence[str] = ()


class _ServiceKey:
    """A signing key of the service, and the algorithm to use with it."""

    def __init__(self, client: KmsClient, options: SignatureOptions) -> None:
        self._client, self._typed_name = client, options.key
        metadata = client.request("DescribeKey", KeyId=expand_key_name(options.key))["KeyMetadata"]
        if metadata["KeyUsage"] != specs.SIGN_VERIFY:
            raise errors.ForbiddenError(
                f"the key {options.key} has the usage {metadata['KeyUsage']}, so it has no signatures",
                f"create a signing key: "
                f"{format_command('key', 'create', 'NAME', '--spec', 'ECC_NIST_P256', '--usage', 'SIGN_VERIFY')}",
            )
        self.name: str = metadata["Arn"]
        self.algorithm = _choose_algorithm(metadata["SigningAlgorithms"], options.algorithm)

    def sign(self, source: streams.CountingSource) -> bytes:
        """Return the signature of an input; raises OperatorError."""
        with explain_service_errors(self._client):
            return b64decode(self._request("Sign", source)["Signature"])

    def verify(self, source: streams.CountingSource, signature: bytes) -> None:
        """Raise ForbiddenError unless the signature is valid, and OperatorError."""
        from keystead.primitives.public_keys import normalize_signature  # noqa: PLC0415 - slow, and sign needs none

        with explain_service_errors(self._client):
            try:
                response = self._request("Verify", source, Signature=normalize_signature(self.algorithm, signature))
            except errors.ServiceError as error:
                if error.code != "KMSInvalidSignatureException":
                    raise
                response = {}
        if response.get("SignatureValid") is True:
            return
        problem = _describe_invalid_signature(source, self)
        if not self.algorithm.startswith("RSASSA_PSS"):
            raise errors.ForbiddenError(problem, _DISTRUST_ADVICE)
        raise errors.ForbiddenError(
            f"{problem}, or its salt is not as long as the digest, which the service requires",
            "do not trust the file unless it verifies with --public-key, which accepts every salt; "
            f"write that key with: {format_command('key', 'public', self._typed_name)}",
        )

    def _request(self, operation: str, source: streams.CountingSource, **members: object) -> dict[str, Any]:
        kind, message = _read_message(source, self.algorithm)
        return self._client.request(
            operation, KeyId=self.name, Message=message, MessageType=kind, SigningAlgorithm=self.algorithm, **members
        )


class _PublicKey:
    """A public key from a file, and the algorithm to use with it."""

    def __init__(self, options: SignatureOptions) -> None:
        from keystead.primitives.public_keys import identify_signing_key_spec  # noqa: PLC0415 - as above

        self.name = options.key
        with streams.open_source(self.name) as source:
            self._public = _read_binary_value(source)
        try:
            spec = identify_signing_key_spec(self._public)
        except errors.FormatError, ValueError:
            raise errors.ForbiddenError(
                f"{self.name} is not a public key for signatures",
                f"write one with: {format_command('key', 'public', 'KEY')}",
            ) from None
        self.algorithm = _choose_algorithm(specs.ALGORITHMS[spec][specs.SIGN_VERIFY], options.algorithm)

    def verify(self, source: streams.CountingSource, signature: bytes) -> None:
        """Raise ForbiddenError unless the signature is valid, and OperatorError."""
        from keystead.primitives import public_keys  # noqa: PLC0415 - as above

        kind, message = _read_message(source, self.algorithm)
        signature = public_keys.normalize_signature(self.algorithm, signature)
        try:
            public_keys.verify(self._public, self.algorithm, kind, message, signature, allows_any_salt=True)
        except errors.SignatureError:
            raise errors.ForbiddenError(_describe_invalid_signature(source, self), _DISTRUST_ADVICE) from None


def _describe_invalid_signature(source: streams.CountingSource, key: _ServiceKey | _PublicKey) -> str:
    return f"the signature of {streams.describe_source(source.name)} is not valid for {key.name} and {key.algorithm}"


def sign_file(connection: ConnectionOptions, name: str, output: str | None, options: SignatureOptions) -> Result:
    """Sign a file or standard input, and write the signature; raises OperatorError."""
    output = output or _name_signature(name)
    if presence.exists(Path(output)) and presence.exists(Path(name)) and Path(output).samefile(name):
        raise errors.UsageError(f"the signature would replace {name}", "name another file with --output")
    with streams.open_source(name) as source, connect(connection) as client:
        if changed := options.force or not streams.is_regular_file(output):
            with streams.open_output(output, source, force=options.force, mode=_choose_mode(source)) as target:
                if target.isatty():
                    raise errors.UsageError("refusing to write a signature to a terminal", "name a file with --output")
                key = _ServiceKey(client, options)
                target.write(key.sign(source))
                if source.size is not None and not streams.is_stream(output):
                    _copy_readers(source, target.fileno())
        else:
            key = _ServiceKey(client, options)
            _keep_valid_signature(key, source, InputFile(output, output), force=False)
    return Result(
        report={"signature": output, "key": key.name, "algorithm": key.algorithm},
        changed=changed,
        headlines=[
            Remark(f"{'signed' if changed else 'already signed'} with {key.name} and {key.algorithm}: {output}")
        ],
    )


def verify_file(
    connection: ConnectionOptions, name: str, signature_file: str | None, options: SignatureOptions
) -> Result:
    """Verify the signature of a file or standard input; raises ForbiddenError if it is invalid, and OperatorError."""
    with streams.open_source(signature_file or _name_signature(name)) as source:
        signature = _read_signature(source)
    with streams.open_source(name) as source, _open_key(connection, options) as key:
        key.verify(source, signature)
    return Result(
        report={"valid": True, "key": key.name, "algorithm": key.algorithm},
        lines=[f"the signature of {streams.describe_source(name)} is valid for {key.name}"],
    )


def sign_files(connection: ConnectionOptions, paths: Sequence[str], options: SignatureOptions) -> Result:
    """Write a signature beside each file, even if others fail."""
    batch = _search(paths, options.exclude)
    batch.skip(lambda file: file.name.endswith(SIGNATURE_SUFFIX), "signatures without their files")
    batch.require_files("file")
    with connect(connection) as client:
        batch.run(partial(_sign_one_of_many, _ServiceKey(client, options), force=options.force))
    return batch.conclude("signed", REPEAT_ADVICE)


def verify_files(connection: ConnectionOptions, paths: Sequence[str], options: SignatureOptions) -> Result:
    """Verify the signature beside each file, even if others fail. A file without one fails, and so does the reverse."""
    batch = _search(paths, options.exclude)
    batch.require_files("file")
    with _open_key(connection, options) as key:
        batch.run(partial(_verify_one_of_many, key))
    return batch.conclude("verified", "do not trust them", is_check=True)


def _search(paths: Sequence[str], exclude: Sequence[str]) -> Batch:
    """Return the files, without the signatures that belong to them or to excluded files."""
    batch = Batch(list(dict.fromkeys(paths)), exclude)
    names = [file.name for file in (*batch.files, *batch.excluded) if not file.name.endswith(SIGNATURE_SUFFIX)]
    signatures = {Path(name + SIGNATURE_SUFFIX).absolute() for name in names}
    batch.skip(lambda file: Path(file.name).absolute() in signatures)
    return batch


def _sign_one_of_many(key: _ServiceKey, file: InputFile, *, force: bool) -> tuple[str, FileResult]:
    output = _locate_signature(file)
    with file.open() as source:
        if os.path.lexists(output.name) and _keep_valid_signature(key, source, output, force=force):
            return "was already signed", FileResult(file.name, [key.name], output.name)
        output.resolve()  # refuses a link out of the directory
        with create_output_file(Path(output.name), overwrite=force, advice=OVERWRITE_ADVICE) as target:
            target.write(key.sign(source))
            _copy_readers(source, target.fileno())
    return "is signed", FileResult(file.name, [key.name], output.name, changed=True)


def _keep_valid_signature(key: _ServiceKey, source: streams.CountingSource, output: InputFile, *, force: bool) -> bool:
    """Return whether a signature stays. Without ``force``, raises OperatorError unless it is known to be valid."""
    try:
        with output.open() as signature:
            key.verify(source, _read_signature(signature))
            if source.size is not None and source.status.st_mode & ~signature.status.st_mode & _READ_PERMISSIONS:
                _copy_readers(source, signature.descriptor)
    except errors.OperatorError as error:
        if is_fatal(error):
            raise
        if not force:
            raise type(error)(f"{output.name} already exists, but {error.problem}", OVERWRITE_ADVICE) from None
        source.rewind()
        return False
    return True


def _choose_mode(source: streams.CountingSource) -> int:
    """Return the first mode of a signature. A pipe has no readers to copy, so there the umask decides."""
    return PUBLIC_FILE_MODE if source.size is None else PRIVATE_FILE_MODE


def _copy_readers(source: streams.CountingSource, signature: int) -> None:
    """Let those read a signature who can read its file, as far as this user and the file system allow."""
    if sys.platform != "win32":  # there, both have the permissions of their folder
        file = source.status
        mode = PRIVATE_FILE_MODE | file.st_mode & _READ_PERMISSIONS
        for owner, group in ((-1, file.st_gid), (file.st_uid, -1)):
            with suppress(OSError):  # only root can give a file away
                os.fchown(signature, owner, group)
        if os.fstat(signature).st_gid != file.st_gid and not mode & stat.S_IROTH:
            mode &= ~stat.S_IRGRP
        with suppress(OSError):
            copy_access_list(source.descriptor, signature)
        with suppress(OSError):  # FAT has no modes
            os.fchmod(signature, mode)


def _verify_one_of_many(key: _ServiceKey | _PublicKey, file: InputFile) -> tuple[str, FileResult]:
    signature_file = _locate_signature(file)
    if file.name.endswith(SIGNATURE_SUFFIX) and not os.path.lexists(signature_file.name):
        raise errors.NotFoundError(
            "it is a signature without its file", f"look for {file.name.removesuffix(SIGNATURE_SUFFIX)}"
        )
    with file.open() as source, signature_file.open() as signature:
        key.verify(source, _read_signature(signature))
    return "is verified", FileResult(file.name, [key.name])


def _locate_signature(file: InputFile) -> InputFile:
    name = _name_signature(file.name)
    return InputFile(name, name if file.is_named else file.named_path)


def _name_signature(source: str) -> str:
    if source == streams.STANDARD_STREAM_ARGUMENT:
        raise errors.UsageError("standard input has no name for its signature", "name the signature's file")
    return source + SIGNATURE_SUFFIX


@contextmanager
def _open_key(connection: ConnectionOptions, options: SignatureOptions) -> Iterator[_ServiceKey | _PublicKey]:
    if options.is_offline:
        yield _PublicKey(options)
    else:
        with connect(connection) as client:
            yield _ServiceKey(client, options)


def show_public_key(connection: ConnectionOptions, key: str) -> Result:
    """Return the public key of an asymmetric key in PEM; raises OperatorError."""
    with connect(connection) as client:
        response = client.request("GetPublicKey", KeyId=expand_key_name(key))
    pem = format_pem("PUBLIC KEY", response["PublicKey"]).decode()
    return Result(report={"key": response["KeyId"], "public_key": pem}, lines=pem.splitlines())


def show_key_set(connection: ConnectionOptions, key: str) -> Result:
    """Return the public key of an asymmetric key as a JSON Web Key Set; raises OperatorError."""
    from keystead.primitives.web_keys import build_json_web_key  # noqa: PLC0415 - slow to import

    with connect(connection) as client:
        response = client.request("GetPublicKey", KeyId=expand_key_name(key))
    key_id, is_for_signing = response["KeyId"].rpartition("/")[2], response["KeyUsage"] == "SIGN_VERIFY"
    try:
        web_key = build_json_web_key(b64decode(response["PublicKey"]), key_id, is_for_signing=is_for_signing)
    except errors.FormatError:
        raise errors.ForbiddenError(
            f"{key} has the spec {response['KeySpec']}, but --jwks takes only RSA, ECC and Ed25519 keys",
            f"print it in PEM: {format_command('key', 'public', key)}",
        ) from None
    key_set = {"keys": [web_key]}
    return Result(report=key_set, lines=msgspec.json.format(msgspec.json.encode(key_set)).decode().splitlines())


def _choose_algorithm(supported: Sequence[str], chosen: str | None) -> str:
    if chosen is None:
        return _DEFAULT_RSA_ALGORITHM if _DEFAULT_RSA_ALGORITHM in supported else supported[0]
    return parse_choice(chosen, supported, "--algorithm with this key")


def _read_message(source: streams.CountingSource, algorithm: str) -> tuple[str, bytes]:
    """Return the message type and the message: the input's digest if the algorithm allows that, else the input."""
    match = _DIGEST_ALGORITHM_PATTERN.fullmatch(algorithm)
    if match is None:
        message = source.read_up_to(_MAX_RAW_MESSAGE_BYTES + 1)
        if not 0 < len(message) <= _MAX_RAW_MESSAGE_BYTES:
            raise errors.ForbiddenError(
                f"{algorithm} takes only inputs of 1 to {_MAX_RAW_MESSAGE_BYTES} bytes",
                "for any size, use a key with the spec ECC_NIST_P256 or RSA_3072",
            )
        return "RAW", message
    digest = hashlib.new(f"sha{match[1]}")
    streams.write_with_progress(iter(lambda: source.read(_CHUNK_BYTES), b""), source, digest.update)
    return "DIGEST", digest.digest()


def _read_signature(source: streams.CountingSource) -> bytes:
    signature = _read_binary_value(source)
    if _TEXT_PATTERN.fullmatch(decode_text(signature, "replace")):
        raise errors.ForbiddenError(
            f"{streams.describe_source(source.name)} is not a signature, so nothing was verified",
            "name a file with only the signature, in binary, Base64 or hexadecimal",
        )
    return signature


def _read_binary_value(source: streams.CountingSource) -> bytes:
    content = source.read_up_to(_MAX_SMALL_FILE_BYTES + 1)
    if len(content) > _MAX_SMALL_FILE_BYTES:
        raise errors.ForbiddenError(
            f"{streams.describe_source(source.name)} is too large for a signature or a public key", "check the path"
        )
    return decode_binary_value(content)
