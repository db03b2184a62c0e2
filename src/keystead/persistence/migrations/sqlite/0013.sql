-- Running upgrade 0012 -> 0013

ALTER TABLE backups ADD COLUMN has_root_secrets INTEGER;

ALTER TABLE backups ADD COLUMN proof TEXT;

ALTER TABLE backups ADD COLUMN permits_drop INTEGER;

UPDATE alembic_version SET version_num='0013' WHERE alembic_version.version_num = '0012';

