"""The steps that owners of keys take, and what the operator must do for them."""

from tests.acceptance.probes import wait_until
from tests.operators.caller import SERVED
from tests.operators.owner import BUCKET, ENCODED_PLAINTEXT, wait_for_key_store
from tests.operators.site import REGIONS
from tests.operators.steps import History
from tests.simulators.soft_hsm import PASSWORD

_OLD_IDENTITY_KEY_SECONDS = 660
"""After this long, the authentication service may forget a key that was replaced."""


def shred_key(history: History) -> None:
    """Shred a key, and make that final."""
    ciphertext = history.owner.encrypt(history.host, "a key to shred")
    ciphertext.create_caller(history.host).call("Keystead.ShredKey", KeyId=ciphertext.key_id)
    command = f"keystead shred finish --yes --key {history.host.data}/operator/operator_key"
    result = history.host.enter(command, check=False)
    assert (history.site.folder / "receipts" / f"{ciphertext.key_id}.receipt").exists(), result.stderr
    history.wait_for_new_sessions()


def end_key_material(history: History) -> None:
    """Rotate a key, re-encrypt its data, and destroy the old version."""
    ciphertext = history.owner.encrypt(history.host, "a key whose first version was ended")
    caller, key_id = ciphertext.create_caller(history.host), ciphertext.key_id
    caller.call("RotateKeyOnDemand", KeyId=key_id)
    ciphertext.blob = caller.call("ReEncrypt", CiphertextBlob=ciphertext.blob, DestinationKeyId=key_id)[
        "CiphertextBlob"
    ]

    def end_first_version():
        old = caller.call("Keystead.ListKeyMaterials", KeyId=key_id)["Materials"][0]
        seen = {name: old[name] for name in ("KeyMaterialId", "LastUsedDate") if name in old}
        return caller.get_outcome("Keystead.EndKeyMaterial", KeyId=key_id, **seen) == SERVED

    wait_until(end_first_version)
    history.owner.keep(history.host, ciphertext)


def suspend_again(history: History) -> None:
    """Reinstate a key and suspend it again. Then take the wrong one of its two files."""
    for ciphertext in history.owner.find("a suspended key"):
        old_file = ciphertext.sealed_key_file
        history.owner.reinstate(history.host, ciphertext)
        history.owner.suspend(history.host, ciphertext)
        command = f"keystead key reinstate {ciphertext.key_id} --sealed-key {old_file}"
        assert history.host.run_as_client(command, check=False).returncode


def move_primary_key(history: History) -> None:
    """Make the replica the primary key, rotate it, and use the new material."""
    (primary,), (replica,) = history.owner.find("a multi-Region key"), history.owner.find("a replica")
    key_id = primary.key_id
    primary.create_caller(history.host).call("UpdatePrimaryRegion", KeyId=key_id, PrimaryRegion=REGIONS[1])
    caller = replica.create_caller(history.host)
    wait_until(lambda: caller.get_outcome("RotateKeyOnDemand", KeyId=key_id) == SERVED)
    wait_until(lambda: "OnDemandRotationStartDate" not in caller.call("GetKeyRotationStatus", KeyId=key_id))
    for ciphertext in (primary, replica):
        ciphertext.blob = caller.call("Encrypt", KeyId=key_id, Plaintext=ENCODED_PLAINTEXT)["CiphertextBlob"]
        history.owner.keep(history.host, ciphertext)


def reconnect_key_store(history: History) -> None:
    kms = history.host.kms
    (store,) = kms.describe_custom_key_stores()["CustomKeyStores"]
    store_id = store["CustomKeyStoreId"]
    kms.disconnect_custom_key_store(CustomKeyStoreId=store_id)
    kms.update_custom_key_store(CustomKeyStoreId=store_id, KeyStorePassword=PASSWORD)
    kms.connect_custom_key_store(CustomKeyStoreId=store_id)
    wait_for_key_store(history.host)
    history.work()


def rewrap_objects(history: History) -> None:
    """Store another object, and move all to a new key, with the backups and the default that the guide asks for."""
    history.owner.store_object(history.host)
    key_id = history.host.kms.create_key()["KeyMetadata"]["KeyId"]
    history.back_up()
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key_id}}
    history.host.s3.put_bucket_encryption(Bucket=BUCKET, ServerSideEncryptionConfiguration={"Rules": [rule]})
    history.host.run_as_client(f"keystead objects rewrap --key-id {key_id} {BUCKET}")
    history.safe.copy_object_store(history.host)


def replace_identity_keys(history: History) -> None:
    """The operator follows the command's advice, and minutes later the old keys are gone."""
    history.operator.enter("keystead principal replace-keys")
    wait_until(lambda: "while the storage services reseal" not in str(history.host.read_status()["findings"]))
    history.site.clock.advance(_OLD_IDENTITY_KEY_SECONDS)
    history.operator.follow_status()
    history.back_up()
