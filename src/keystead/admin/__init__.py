"""The implementation of the administrative commands that ``keystead.cli`` declares, with one package per topic."""
