"""Marks the start of format level 5. An installation's format level is derived from its oldest revision in use."""

revision = "0012"
down_revision = "0011"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
