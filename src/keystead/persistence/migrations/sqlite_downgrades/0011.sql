-- Running downgrade 0011 -> 0010

DROP TABLE lost_changes;

DROP TABLE journal;

DROP TABLE journal_pending;

UPDATE alembic_version SET version_num='0010' WHERE alembic_version.version_num = '0011';

