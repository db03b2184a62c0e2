"""``keystead host replace-keys``: replaces the exposed modules and services' keys of a single host."""
