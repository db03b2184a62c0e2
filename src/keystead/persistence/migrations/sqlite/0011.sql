-- Running upgrade 0010 -> 0011

CREATE TABLE journal_pending (
    id INTEGER NOT NULL, 
    content BLOB NOT NULL, 
    PRIMARY KEY (id)
);

CREATE TABLE journal (
    position INTEGER NOT NULL, 
    epoch BIGINT NOT NULL, 
    created BIGINT NOT NULL, 
    total_bytes BIGINT NOT NULL, 
    previous BLOB NOT NULL, 
    hash BLOB NOT NULL, 
    content BLOB NOT NULL, 
    PRIMARY KEY (position)
);

CREATE TABLE lost_changes (
    digest BLOB NOT NULL, 
    position BIGINT NOT NULL, 
    ordinal BIGINT NOT NULL, 
    created BIGINT NOT NULL, 
    reporter TEXT NOT NULL, 
    recovered INTEGER NOT NULL, 
    content BLOB NOT NULL, 
    PRIMARY KEY (digest)
);

CREATE INDEX lost_changes_in_order ON lost_changes (recovered, position, ordinal, digest);

UPDATE alembic_version SET version_num='0011' WHERE alembic_version.version_num = '0010';

