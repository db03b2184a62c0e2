"""The operations of the KMS API. ``table`` has one row for each, and each row's handler is a pure function.

A front end calls ``Operation.lookup`` to learn which records a request needs. A security module calls
``perform_operation``, which verifies those records against the signed request, authorizes the caller, checks the key
state and runs the handler. Handlers get the time, randomness and key operations through ``context.OperationContext``,
and never see key material.
"""
