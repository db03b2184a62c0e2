"""Marks the start of format level 12. An installation's format level is derived from its oldest revision in use."""

revision = "0021"
down_revision = "0020"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
