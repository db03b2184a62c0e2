-- Running upgrade 0021 -> 0022

UPDATE alembic_version SET version_num='0022' WHERE alembic_version.version_num = '0021';

