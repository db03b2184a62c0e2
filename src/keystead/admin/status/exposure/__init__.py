"""``keystead status --exposed-at``: what an intruder knows, and is still in use."""
