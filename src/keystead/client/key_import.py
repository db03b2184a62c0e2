"""``keystead key import``: reads key material from a file, and sends it wrapped for the security modules."""

from base64 import b64decode
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from keystead import errors
from keystead.client import key_changes
from keystead.client.connection import connect
from keystead.client.key_names import expand_key_name
from keystead.client.key_reports import build_report, format_timestamp
from keystead.client.streams import read_file
from keystead.core.key_text import decode_any_base64, normalize_key
from keystead.core.keys import specs
from keystead.core.text import decode_text
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.questions import require_yes
from keystead.host.terminal import print_message
from keystead.output.result import Remark, Result
from keystead.primitives import owner_keys

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_SECRET_SIZES: Final[Mapping[str, range]] = {
    specs.SYMMETRIC_DEFAULT: range(32, 33),
    **{f"HMAC_{bits}": range(bits // 8, 129) for bits in (224, 256, 384, 512)},
}
_MAX_BYTES_WITHOUT_PRIVATE_KEY: Final = 47
"""The shortest private key, Ed25519 in DER, has one more."""
_MIN_DISTINCT_BYTES: Final = 9
"""Of the shortest random keys, fewer than one in 2**90 has fewer different bytes."""
_DECODERS: Final[Mapping[str, Callable[[str], bytes]]] = {
    "hex": bytes.fromhex,
    "base64": decode_any_base64,
}


def import_key(
    options: ConnectionOptions, key: key_changes.CreateKeyOptions, file: Path, encoding: str | None, *, yes: bool
) -> Result:
    """Import material into a new key, or into an existing one that lacks its material."""
    content = read_file(file)
    with connect(options) as client:
        existing = key_changes.find_key(client, expand_key_name(key.name))
        if existing is None:
            spec, material = _parse_file(file, content, key.spec, encoding)
            key = key_changes.complete_key_options(replace(key, spec=spec))
            _require_random_material(file, material, yes=yes)  # an existing key may need the very material that it had
            send = partial(_send_material, client, material)
            return key_changes.create_named_key(client, key, import_material=send, yes=yes)
        if (existing["Origin"], existing["KeyState"]) == ("EXTERNAL", "Enabled"):
            spec, material = _parse_file(file, content, key.spec or existing["KeySpec"], encoding)
            return _accept_imported_key(client, existing, replace(key, spec=spec), material)
        _require_waiting_for_material(existing, key)
        _send_material(client, _parse_file(file, content, existing["KeySpec"], encoding)[1], existing["Arn"])
        metadata = client.request("DescribeKey", KeyId=existing["Arn"])["KeyMetadata"]
    message = f"imported without an expiry into the existing key {key.name}, whose state is {metadata['KeyState']}"
    report = build_report(metadata, None, None)
    return Result(report=report, changed=True, headlines=[Remark(message)], lines=[report.arn])


def _accept_imported_key(
    client: KmsClient, metadata: Mapping[str, Any], key: key_changes.CreateKeyOptions, material: bytes
) -> Result:
    """Return the result for an enabled key that has this material without expiry; else raises ForbiddenError."""
    from keystead.client.existing_keys import accept_existing_key  # noqa: PLC0415 - slow to import

    result = accept_existing_key(client, metadata, key, has_same_material=True)
    if "ValidTo" in metadata:
        expiry = format_timestamp(metadata["ValidTo"])
        raise errors.ForbiddenError(
            f"a key named {key.name} already exists, and its material expires on {expiry}",
            "keep your copy of the material. To change the date, import it again with aws kms import-key-material",
        )
    if key.spec == specs.SYMMETRIC_DEFAULT:
        if _find_material_state(client, metadata, material) in {"CURRENT", "NON_CURRENT"}:
            return result
        raise errors.ForbiddenError(
            f"a key named {key.name} already exists", "choose another name, or add --rotate to give it this material"
        )
    # Other material has no ID. But such a key accepts only the material that it has, which changes nothing.
    try:
        _send_material(client, material, metadata["Arn"])
    except errors.ServiceError as error:
        if error.code not in {"IncorrectKeyMaterialException", "AccessDeniedException"}:
            raise
        raise key_changes.build_name_taken_error(key.name) from None
    return result


def _find_material_state(client: KmsClient, metadata: Mapping[str, Any], material: bytes) -> str:
    """Return the ``KeyMaterialState`` of material in a symmetric key; empty unless the key is seen to keep it."""
    from keystead.core.tokens.key_token import compute_material_id  # noqa: PLC0415 - only a repetition needs it

    wanted = compute_material_id(metadata["KeyId"], material, b"").hex()
    is_kept = metadata["KeyState"] != "PendingImport" and "ValidTo" not in metadata
    if is_kept and metadata.get("CurrentKeyMaterialId") == wanted:
        return "CURRENT"
    with suppress(errors.ServiceError):
        selection = {"KeyId": metadata["Arn"], "IncludeKeyMaterial": "ALL_KEY_MATERIAL"}
        for entry in client.iter_all("ListKeyRotations", "Rotations", **selection):
            is_present = (entry.get("KeyMaterialId"), entry.get("ImportState")) == (wanted, "IMPORTED")
            if is_present and "ValidTo" not in entry:
                return str(entry["KeyMaterialState"])
    return ""


def rotate_to_material(options: ConnectionOptions, key: str, file: Path, encoding: str | None, *, yes: bool) -> Result:
    """Import the next material of an imported key, and rotate the key to it."""
    _, material = _parse_file(file, read_file(file), specs.SYMMETRIC_DEFAULT, encoding)
    with connect(options) as client:
        metadata = client.request("DescribeKey", KeyId=expand_key_name(key))["KeyMetadata"]
        arn, regions = metadata["Arn"], metadata.get("MultiRegionConfiguration", {})
        is_replica = regions.get("MultiRegionKeyType") == "REPLICA"
        state = _find_material_state(client, metadata, material)
        if state == "CURRENT":
            return key_changes.build_result(arn, "rotated", f"{key} already uses the material in {file}", changed=False)
        if is_new := not state.startswith("PENDING"):
            _require_random_material(file, material, yes=yes)
            try:
                _send_material(client, material, arn, None if is_replica else "NEW_KEY_MATERIAL")
            except errors.ServiceError as error:
                if error.code != "IncorrectKeyMaterialException" or is_replica:
                    raise
                finish = f"to rotate to pending material, run {format_command('key', 'rotate', key)}"
                raise errors.ForbiddenError(f"{file} is not new: {error}", f"use other material; {finish}") from None
        if regions.get("ReplicaKeys"):
            message = "the material is pending: repeat this for each replica, and then rotate the primary key"
            return key_changes.build_result(arn, "imported", message, changed=is_new)
        try:
            client.request("RotateKeyOnDemand", KeyId=arn)
        except errors.KeysteadError:
            print_message("the material is imported, but the rotation failed", "to finish it, repeat the command")
            raise
    return key_changes.build_result(arn, "rotated", f"{key} is rotated to the material in {file}")


def _require_random_material(file: Path, material: bytes, *, yes: bool) -> None:
    """Ask before importing an obvious placeholder, such as zeros; raises ForbiddenError."""
    is_counting = bytes(range(256)).find(material) in {0, 1}  # as in published test vectors
    if is_counting or len(set(material)) < _MIN_DISTINCT_BYTES:
        question = f"The key in {file} follows a simple pattern, so anyone can guess it. Import it anyway?"
        require_yes(question, yes=yes, outcome="nothing was imported", otherwise="a key needs random bytes")


def _parse_file(file: Path, content: bytes, spec: str | None, encoding: str | None) -> tuple[str, bytes]:
    read_passphrase = cache(partial(key_changes.ask_passphrase, file))
    try:
        spec, material = parse_material(content, spec, encoding, read_passphrase)
    except owner_keys.EncryptedKeyError as error:
        raise errors.ForbiddenError(
            f"cannot import {file}: {error}", "correct this and try again; delete any decrypted copy afterwards"
        ) from None
    except owner_keys.NoPrivateKeyError as error:
        raise errors.ForbiddenError(
            f"cannot import {file}: {error}",
            "to extract a symmetric key, write the result of Java's KeyStore.getKey(alias, password).getEncoded() "
            "to a file; import that file, and delete it",
        ) from None
    except errors.FormatError as error:
        raise errors.ForbiddenError(
            f"cannot import {file}: {error}",
            "use an RSA or elliptic curve private key, a symmetric key of 32 bytes, or an HMAC key with --spec",
        ) from None
    if spec not in _SECRET_SIZES:
        key_changes.report_pkcs12_key(file, normalize_key(content), read_passphrase)
    return spec, material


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
    if not content:
        raise errors.FormatError("it is empty")
    readings = _list_readings(content)
    is_short = min(map(len, readings.values())) <= _MAX_BYTES_WITHOUT_PRIVATE_KEY
    if spec in _SECRET_SIZES or encoding is not None or (spec is None and is_short):
        spec = spec or specs.SYMMETRIC_DEFAULT
        return spec, _choose_secret(readings, spec, encoding)
    try:
        found, material = owner_keys.convert_private_key_to_der(normalize_key(content), read_passphrase)
    except errors.FormatError as error:
        if b"-----BEGIN" in content or isinstance(error, owner_keys.EncryptedKeyError | owner_keys.NoPrivateKeyError):
            raise
        raise errors.FormatError(f"{error} (it has {_describe_size(readings)})") from None
    if found not in specs.ALGORITHMS or spec not in {None, found}:
        raise errors.FormatError(f"it has the spec {found}, which is not {spec or 'supported'}")
    return found, material


def _choose_secret(readings: Mapping[str, bytes], spec: str, encoding: str | None) -> bytes:
    """Return the reading that is a symmetric or HMAC key; raises FormatError."""
    if spec not in _SECRET_SIZES:
        raise errors.FormatError(f"--encoding does not apply to {spec}, which needs a private key file")
    sizes, content = _SECRET_SIZES[spec], readings["raw"]
    if encoding is not None:
        if encoding not in readings:
            raise errors.FormatError(f"it is not in {encoding}")
        readings = {encoding: readings[encoding]}
    # An HMAC key has no fixed size, so a wrong guess, or a line end, would silently give other MACs.
    elif len(sizes) > 1 and (content.isascii() or _is_text(content)):
        raise errors.FormatError("it is text: add --encoding hex or base64, or raw if each byte belongs to the key")
    elif len(content) in sizes and _is_text(content):  # a password, or a shorter key in hex
        raise errors.FormatError(
            f"it is text with {_describe_size(readings)}, but {spec} needs {sizes[0]} random bytes; "
            "add --encoding raw only if the characters themselves are the key"
        )
    for value in readings.values():
        if len(value) in sizes:
            return value
    needed = f"{sizes[0]} to {sizes[-1]}" if len(sizes) > 1 else sizes[0]
    raise errors.FormatError(f"it has {_describe_size(readings)}, but {spec} needs {needed}")


def _is_text(content: bytes) -> bool:
    try:
        text = decode_text(content)
    except errors.FormatError:
        return False
    is_utf8 = content.endswith(text.encode())
    # Random bytes are often valid UTF-16, so that counts only if its characters are ASCII.
    return (is_utf8 or text.isascii()) and "".join(text.split()).isprintable()


def _describe_size(readings: Mapping[str, bytes]) -> str:
    for encoding in _DECODERS:
        if encoding in readings:
            return f"{len(readings[encoding])} bytes in {encoding}"
    content = readings["raw"]
    return f"{len(content)} bytes" + (" including a line end" if content.endswith(b"\n") else "")


def _list_readings(content: bytes) -> dict[str, bytes]:
    readings = {"raw": content}
    for encoding, decode in _DECODERS.items():
        with suppress(errors.FormatError, ValueError):
            readings[encoding] = decode("".join(decode_text(content).split()))
    return readings


def _send_material(client: KmsClient, material: bytes, arn: str, import_type: str | None = None) -> None:
    parameters = client.request(
        "GetParametersForImport", KeyId=arn, WrappingAlgorithm="RSA_AES_KEY_WRAP_SHA_256", WrappingKeySpec="RSA_3072"
    )
    wrapped = owner_keys.wrap_for_import(material, b64decode(parameters["PublicKey"]))
    client.request(
        "ImportKeyMaterial",
        KeyId=arn,
        ImportToken=parameters["ImportToken"],
        EncryptedKeyMaterial=wrapped,
        ImportType=import_type,
        ExpirationModel="KEY_MATERIAL_DOES_NOT_EXPIRE",
    )
