"""Helpers that the entry points of several services share.

The security module loads some of these files, so this file imports nothing.
"""
