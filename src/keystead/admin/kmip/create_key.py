"""``keystead kmip create-key``: creates a named AES key for a client that cannot create its own, such as Ceph."""

import os
from contextlib import suppress

from keystead.admin.iam.principals import read_identity_store
from keystead.client.connection import choose_data_directory, connect
from keystead.client.kms_client import KmsClient
from keystead.core.kmip.creation import encode_new_aes_key_metadata
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, ServiceError
from keystead.host import endpoint
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.directory_stamp import require_stamp
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.output.result import Remark, Result


def create_named_key(options: ConnectionOptions, owner: str, name: str, bits: int) -> Result:
    """Create an active key for the KMIP client ``owner``, and return the key's ID; raises OperatorError.

    The client can look the key up by ``name``. The security module generates the key, and this command never sees it.
    """
    attributes = encode_new_aes_key_metadata(name, bits, HostClock().now() // 1000)
    with connect(options) as client:
        clients = _list_client_names(options, client.endpoint)
        if clients is None:
            print_message(f"the users cannot be read from here, so check yourself that the client is named {owner}")
        elif owner.lower() not in clients:
            raise NotFoundError(f"there is no KMIP client {owner}", f"see {format_command('kmip', 'list-clients')}")
        try:
            response = client.request(
                f"{KEYSTEAD_TARGET_PREFIX}CreateKmipObjects",
                Owner=owner,
                Objects=[{"RandomBytes": bits // 8, "Names": [name], "Attributes": attributes}],
            )
        except ServiceError as error:
            if error.code != "AlreadyExistsException":
                raise
            key_id, changed = _find_named_key(client, owner, name), False
        else:
            key_id, changed = response["Objects"][0]["KeyId"], True
    verdict = f"created the key {name} for {owner}"
    if not changed:
        verdict = f"{owner} already has an object named {name}, whose type and size only the client can read"
    report = {"client": owner, "name": name, "key_id": key_id}
    return Result(report=report, changed=changed, headlines=[Remark(verdict)], lines=[key_id])


def _find_named_key(client: KmsClient, owner: str, name: str) -> str:
    """Return the ID of the enabled key with a client's object. An access key finds it only by its description."""
    description = f'KMIP object "{name}" of {owner.lower()}'
    found: list[str] = []
    with suppress(ServiceError):
        search = {"Text": name, "IncludeDescriptions": True, "KeyState": "Enabled"}
        keys = client.iter_all(f"{KEYSTEAD_TARGET_PREFIX}SearchKeys", "Keys", **search)
        owned = [key["KeyMetadata"] for key in keys if key.get("KmipClient") == owner.lower()]
        found = [metadata["KeyId"] for metadata in owned if metadata["Description"] == description]
    if len(found) != 1:
        raise ForbiddenError(
            f"{owner} has an object named {name!r} already, which is not enabled, or which you cannot find",
            f"choose another name, or look for it in {format_command('key', 'list')}",
        )
    return found[0]


def _list_client_names(options: ConnectionOptions, url: str) -> set[str] | None:
    """Return the KMIP clients' names in lower case, from the data directory.

    Returns None if that directory is unreadable, or belongs to an installation other than the one at ``url``.
    """
    data = choose_data_directory(options)
    with suppress(OperatorError, OSError):
        if options.data is None and not os.environ.get("KEYSTEAD_DATA"):
            require_stamp(data)
        if endpoint.read_endpoint_file(data).url == url:
            return {user.name[2].lower() for user in read_identity_store(data).identities if user.certificates}
    return None
