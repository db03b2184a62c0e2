"""Marks the start of format level 8. An installation's format level is derived from its oldest revision in use."""

revision = "0017"
down_revision = "0016"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
