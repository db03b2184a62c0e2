"""``keystead upgrade``: moves a host to another version, and an installation to a new format level."""
