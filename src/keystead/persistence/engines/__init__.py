"""SQLite and PostgreSQL: connections, users, standbys, and copies between the two."""
