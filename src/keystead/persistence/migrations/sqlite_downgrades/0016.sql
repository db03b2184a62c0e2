-- Running downgrade 0016 -> 0015

UPDATE alembic_version SET version_num='0015' WHERE alembic_version.version_num = '0016';

