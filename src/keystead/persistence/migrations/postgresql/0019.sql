-- Running upgrade 0018 -> 0019

UPDATE alembic_version SET version_num='0019' WHERE alembic_version.version_num = '0018';

