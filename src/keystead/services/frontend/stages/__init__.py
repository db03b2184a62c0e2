"""The front end's own request stages: ``receive`` is the first and ``render`` the last.

The other files are extra stages of some operations. The stages that every request passes in between are in
``keystead.key_requests``.
"""
