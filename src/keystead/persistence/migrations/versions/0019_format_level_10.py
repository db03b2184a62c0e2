"""Marks the start of format level 10. An installation's format level is derived from its oldest revision in use."""

revision = "0019"
down_revision = "0018"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
