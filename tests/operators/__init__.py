"""Random histories of an operator who runs the commands that Keystead prints."""
