-- Running downgrade 0019 -> 0018

UPDATE alembic_version SET version_num='0018' WHERE alembic_version.version_num = '0019';

