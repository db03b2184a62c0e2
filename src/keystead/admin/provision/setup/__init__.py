"""Sets up a production host: ``keystead init`` and ``keystead join``."""
