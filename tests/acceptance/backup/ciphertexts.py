"""Ciphertexts that a restored installation must decrypt."""

from tests.acceptance.service import Service


def create_key_and_ciphertext(service: Service) -> tuple[str, bytes]:
    """Return a new key and a ciphertext."""
    client = service.create_client()
    key = client.create_key()["KeyMetadata"]["KeyId"]
    return key, client.encrypt(KeyId=key, Plaintext=b"before the loss")["CiphertextBlob"]


def decrypt(service: Service, ciphertext: bytes) -> bytes:
    """Return the decrypted ciphertext."""
    plaintext: bytes = service.create_client().decrypt(CiphertextBlob=ciphertext)["Plaintext"]
    return plaintext
