"""Records the domain keys that each backup needs. A domain key is destroyed only after a backup no longer needs it."""

import sqlalchemy as sa
from alembic import op

revision = "0007"
down_revision = "0006"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Add a column for the concatenated domain key IDs. It is NULL (unknown) for existing backups."""
    op.add_column("backups", sa.Column("domain_keys", sa.LargeBinary))
