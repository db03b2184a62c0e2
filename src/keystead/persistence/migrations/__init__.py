"""The schema of the SQL database: a chain of Alembic revisions, and the same chain rendered to SQL.

``versions`` holds the revisions, one linear chain with the IDs ``0001``, ``0002``, and so on.
``tools/render_migrations.py`` renders each to ``sqlite/ID.sql`` and ``postgresql/ID.sql``, and a test checks that these
are up to date. ``persistence.engine.upgrade`` runs the rendered files, so that a service starts without loading
SQLAlchemy and Alembic, which would take longer than the rest of its startup. A revision must therefore render without a
database. Nothing is lost by this: any data that plain SQL cannot migrate is encrypted, so only security modules could
rewrite it anyway.

The previous Keystead version keeps using the database during an upgrade. A revision may therefore add tables, indexes
and optional columns, but must not rename or remove anything, or add constraints to existing data. Its ``downgrade``
reverts it for a rollback (``docs/adr/0044-one-format-level.md``), and is deleted when the floor of the format levels
passes it.
"""
