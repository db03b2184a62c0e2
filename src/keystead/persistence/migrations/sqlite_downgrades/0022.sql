-- Running downgrade 0022 -> 0021

UPDATE alembic_version SET version_num='0021' WHERE alembic_version.version_num = '0022';

