"""``keystead key import``: reads key material from a file, and sends it wrapped for the security modules."""

from base64 import b64decode
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from keystead import errors
from keystead.client import key_changes
from keystead.client.connection import connect
from keystead.client.key_names import expand_key_name
from keystead.client.key_reports import build_report
from keystead.client.streams import read_file
from keystead.core.key_text import normalize_key
from keystead.core.keys import specs
from keystead.core.text import decode_text
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.primitives import owner_keys

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_SECRET_SIZES: Final[Mapping[str, range]] = {
    specs.SYMMETRIC_DEFAULT: range(32, 33),
    **{f"HMAC_{bits}": range(bits // 8, 129) for bits in (224, 256, 384, 512)},
}
_DECODERS: Final[Mapping[str, Callable[[str], bytes]]] = {
    "hex": bytes.fromhex,
    "base64": lambda text: b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True),
}


def import_key(
    options: ConnectionOptions, key: key_changes.CreateKeyOptions, file: Path, encoding: str | None, *, as_json: bool
) -> int:
    """Import material into a new key, or into an existing one that lacks its material, and print the ARN."""
    content = read_file(file)
    with connect(options) as client:
        existing = key_changes.find_key(client, expand_key_name(key.name))
        if existing is not None:
            _require_waiting_for_material(existing, key)
            key = replace(key, spec=existing["KeySpec"])
        try:
            spec, material = parse_material(content, key.spec, encoding, partial(key_changes.ask_passphrase, file))
        except errors.FormatError as error:
            raise errors.ForbiddenError(
                f"cannot import {file}: {error}",
                "use an RSA or elliptic curve private key, a symmetric key of 32 bytes, or an HMAC key with --spec",
            ) from None
        if existing is None:
            send = partial(_send_material, client, material)
            key = key_changes.complete_key_options(replace(key, spec=spec))
            return key_changes.create_named_key(client, key, import_material=send, as_json=as_json)
        _send_material(client, material, existing["Arn"])
        metadata = client.request("DescribeKey", KeyId=existing["Arn"])["KeyMetadata"]
    print_message(f"imported without an expiry into the existing key {key.name}, whose state is {metadata['KeyState']}")
    if as_json:
        print_json(build_report(metadata, None, None))
    else:
        print_lines(metadata["Arn"])
    return ExitStatus.DONE


def _require_waiting_for_material(metadata: Mapping[str, Any], key: key_changes.CreateKeyOptions) -> None:
    if metadata["KeyState"] != "PendingImport":
        raise key_changes.build_name_taken_error(key.name, metadata["KeyState"])
    is_same_kind = key.spec in {None, metadata["KeySpec"]} and key.usage in {None, metadata["KeyUsage"]}
    # Otherwise the material would get another policy than the user has asked for.
    if key.policy or key.tags or key.description or not is_same_kind:
        raise errors.ForbiddenError(
            f"{key.name} already exists and waits for key material, so the options for a new key do not apply",
            "omit them, or choose another name",
        )


def parse_material(
    content: bytes, spec: str | None, encoding: str | None, read_passphrase: Callable[[], bytes]
) -> tuple[str, bytes]:
    """Return the key spec, and the material as ImportKeyMaterial expects it; raises FormatError."""
    secret_spec = spec or specs.SYMMETRIC_DEFAULT
    sizes = _SECRET_SIZES.get(secret_spec, range(0))
    readings = {name: value for name, value in _list_readings(content).items() if encoding in {None, name}}
    fitting = [value for value in readings.values() if len(value) in sizes]
    # An HMAC key has no fixed size, so a wrong guess, or a line end, would silently give other MACs.
    if len(sizes) > 1 and encoding is None and (content.isascii() or len(readings) > 1):
        raise errors.FormatError("it is text: add --encoding hex or base64, or raw if each byte belongs to the key")
    if fitting:
        return secret_spec, fitting[0]
    if spec in _SECRET_SIZES or encoding is not None:
        raise errors.FormatError(f"its {len(content)} bytes are not {encoding or 'the'} material for {secret_spec}")
    found, material = owner_keys.convert_private_key_to_der(normalize_key(content), read_passphrase)
    if found not in specs.ALGORITHMS or spec not in {None, found}:
        raise errors.FormatError(f"it has the spec {found}, which is not {spec or 'supported'}")
    return found, material


def _list_readings(content: bytes) -> dict[str, bytes]:
    readings = {"raw": content}
    for encoding, decode in _DECODERS.items():
        with suppress(errors.FormatError, ValueError):
            readings[encoding] = decode("".join(decode_text(content).split()))
    return readings


def _send_material(client: "KmsClient", material: bytes, arn: str) -> None:
    parameters = client.request(
        "GetParametersForImport", KeyId=arn, WrappingAlgorithm="RSA_AES_KEY_WRAP_SHA_256", WrappingKeySpec="RSA_3072"
    )
    wrapped = owner_keys.wrap_for_import(material, b64decode(parameters["PublicKey"]))
    client.request(
        "ImportKeyMaterial",
        KeyId=arn,
        ImportToken=parameters["ImportToken"],
        EncryptedKeyMaterial=wrapped,
        ExpirationModel="KEY_MATERIAL_DOES_NOT_EXPIRE",
    )
