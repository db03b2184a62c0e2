"""Records what each backup contains and how it was tested, so that every host can tell what a restore needs."""

import sqlalchemy as sa
from alembic import op

revision = "0013"
down_revision = "0012"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Add columns that are NULL for existing backups. ``proof`` is also NULL for every unencrypted backup."""
    op.add_column("backups", sa.Column("has_root_secrets", sa.Integer))
    op.add_column("backups", sa.Column("proof", sa.Text))
    op.add_column("backups", sa.Column("permits_drop", sa.Integer))
