"""The keys that a coordinator has found rolled back or missing (``spec/journal.md``, section 6)."""

import sqlalchemy as sa
from alembic import op

revision = "0014"
down_revision = "0013"
branch_labels = None
depends_on = None


def upgrade() -> None:
    """Create the table."""
    op.create_table(
        "rolled_back_keys",
        sa.Column("key_id", sa.Text().with_variant(sa.Text(collation="C"), "postgresql"), primary_key=True),
    )
