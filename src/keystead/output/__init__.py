"""Terminal output of the administrative commands."""
