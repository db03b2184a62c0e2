"""Commands that check, migrate and repair the key repository."""
