"""Smithy RPC v2 CBOR (``spec/rpc-v2-cbor.md``): the operations of ``aws_json`` in another encoding.

Bodies are translated from and to JSON, so that both protocols share all shapes, constraints and messages.
"""
