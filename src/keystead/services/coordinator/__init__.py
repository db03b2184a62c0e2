"""The coordinator: decides which domain token is installed next, and installs it on every module.

It also rotates domain keys, and has modules delete and rotate customers' keys that are due. It may deliver tokens to
modules, but never holds a key and cannot decrypt one. Modules verify everything that it sends. An attacker who controls
it can therefore delay changes and report a false status, but cannot install a token that no quorum approved, fork the
domain, or roll it back.
"""
