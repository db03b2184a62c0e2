"""Clients of the services other than the security module."""
