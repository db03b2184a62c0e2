"""Encrypts and decrypts a field with MongoDB's driver, whose data keys a KMIP server protects.

The arguments are MongoDB's address, the KMIP address, the file with the certificate and its key, and the authority.
Prints the ID of the KMIP object of each mode. With a fifth argument, it only stores a field or only reads that field.
"""

import sys

from bson.codec_options import CodecOptions
from pymongo import MongoClient
from pymongo.encryption import Algorithm, ClientEncryption

ALGORITHM = Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Random


def main():
    database, endpoint, certificate, authority, *step = sys.argv[1:]
    tls = {"kmip": {"tlsCAFile": authority, "tlsCertificateKeyFile": certificate}}
    with MongoClient(database, serverSelectionTimeoutMS=120_000) as mongodb:

        def connect():
            providers = {"kmip": {"endpoint": endpoint}}
            return ClientEncryption(providers, "vault.keys", mongodb, CodecOptions(), kms_tls_options=tls)

        if step == ["store"]:
            with connect() as writer:
                encrypted = writer.encrypt("message", ALGORITHM, writer.create_data_key("kmip", master_key={}))
            mongodb.shop.orders.insert_one({"card": encrypted})
        if step == ["read"]:
            with connect() as reader:
                print(reader.decrypt(mongodb.shop.orders.find_one()["card"]))
        for master_key in () if step else ({}, {"delegated": True}):
            with connect() as writer:
                data_key = writer.create_data_key("kmip", master_key=master_key)
                encrypted = writer.encrypt("message", ALGORITHM, data_key)
            with connect() as reader:  # a new one has no cached data key
                assert reader.decrypt(encrypted) == "message"
                print(reader.get_key(data_key)["masterKey"]["keyId"])


main()
