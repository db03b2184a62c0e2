"""The decisions of the storage service: what an S3 request means, who may make it, and how objects are encrypted.

``requests`` parses a request, ``operations`` has one row per operation, ``access`` and ``key_requests`` derive the
permissions and KMS requests that it needs, and ``layout`` is the format of stored objects. The storage and
authentication services call the same functions, so that neither has to trust the other's interpretation of a customer's
request.
"""
