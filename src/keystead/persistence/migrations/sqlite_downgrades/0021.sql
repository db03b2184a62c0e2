-- Running downgrade 0021 -> 0020

UPDATE alembic_version SET version_num='0020' WHERE alembic_version.version_num = '0021';

