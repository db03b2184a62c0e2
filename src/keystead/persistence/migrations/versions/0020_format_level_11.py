"""Marks the start of format level 11. An installation's format level is derived from its oldest revision in use."""

revision = "0020"
down_revision = "0019"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
