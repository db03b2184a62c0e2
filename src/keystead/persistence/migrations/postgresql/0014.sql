-- Running upgrade 0013 -> 0014

CREATE TABLE rolled_back_keys (
    key_id TEXT COLLATE "C" NOT NULL, 
    PRIMARY KEY (key_id)
);

UPDATE alembic_version SET version_num='0014' WHERE alembic_version.version_num = '0013';

