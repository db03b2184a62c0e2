-- Running upgrade 0014 -> 0015

UPDATE alembic_version SET version_num='0015' WHERE alembic_version.version_num = '0014';

