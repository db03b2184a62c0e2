"""Marks the start of format level 9. An installation's format level is derived from its oldest revision in use."""

revision = "0018"
down_revision = "0017"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
