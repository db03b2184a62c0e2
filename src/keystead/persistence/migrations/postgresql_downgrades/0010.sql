-- Running downgrade 0010 -> 0009

UPDATE alembic_version SET version_num='0009' WHERE alembic_version.version_num = '0010';

