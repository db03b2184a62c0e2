"""The storage service: an S3 endpoint in front of an object store that sees only ciphertext.

It holds plaintext and data keys while it serves a request, and nothing that would let it decrypt an object later: each
use of a key needs a proof that follows from a signed request of a customer (``spec/storage-service.md``).

``application`` leads each request to ``objects``, ``copies``, ``changes``, ``object_locks``, ``uploads`` or
``buckets``; ``customers`` obtains proofs and data keys; ``stored_objects`` finds what is stored, with the
``amendments`` made since; ``object_store`` is the client of the object store. ``writes``, ``deletions``,
``null_versions`` and ``lifecycle_tags`` avoid or refuse what a store would do wrongly.
"""
