"""Code that the commands of several topics share. It imports nothing else from ``keystead.admin``."""
