"""Keystead: a self-hosted key management service that implements the AWS KMS protocol."""

__version__ = "0.13.0"
