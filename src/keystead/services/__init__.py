"""The services of Keystead, one package each.

They never import one another, and communicate only through ``core.protocols``.
"""
