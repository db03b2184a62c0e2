"""Marks the start of format level 4. An installation's format level is derived from its oldest revision in use."""

revision = "0010"
down_revision = "0009"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Change no table."""
