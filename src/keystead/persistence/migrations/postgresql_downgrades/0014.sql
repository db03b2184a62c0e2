-- Running downgrade 0014 -> 0013

DROP TABLE rolled_back_keys;

UPDATE alembic_version SET version_num='0013' WHERE alembic_version.version_num = '0014';

