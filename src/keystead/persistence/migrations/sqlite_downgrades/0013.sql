-- Running downgrade 0013 -> 0012

ALTER TABLE backups DROP COLUMN permits_drop;

ALTER TABLE backups DROP COLUMN proof;

ALTER TABLE backups DROP COLUMN has_root_secrets;

UPDATE alembic_version SET version_num='0012' WHERE alembic_version.version_num = '0013';

