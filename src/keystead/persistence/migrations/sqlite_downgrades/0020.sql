-- Running downgrade 0020 -> 0019

UPDATE alembic_version SET version_num='0019' WHERE alembic_version.version_num = '0020';

