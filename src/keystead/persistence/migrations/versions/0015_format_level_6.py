"""Marks the start of format level 6. An installation's format level is derived from its oldest revision in use."""

revision = "0015"
down_revision = "0014"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
