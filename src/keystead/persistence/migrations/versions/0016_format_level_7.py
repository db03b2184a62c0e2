"""Marks the start of format level 7. An installation's format level is derived from its oldest revision in use."""

revision = "0016"
down_revision = "0015"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
