"""AWS Signature Version 4 and Version 4A.

For KMS, STS and IAM requests, ``authorization`` parses the Authorization header, ``canonical`` rebuilds the signed
bytes, and ``verification`` checks scope, time and signature, and caches what a client's requests have in common. Those
services reject presigned URLs and chunked signatures, which only ``s3`` verifies, for the storage service.
``client_signature`` is the Version 4A signature that security modules verify themselves.
"""
