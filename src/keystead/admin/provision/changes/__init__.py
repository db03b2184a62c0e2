"""The ``keystead host`` commands that change a production host."""
