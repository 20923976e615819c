-- Adds to the schema of the pg_dump recipe, so that the comparison of catalogs sees every kind of object.
CREATE EXTENSION hstore;
CREATE EXTENSION ltree;
CREATE EXTENSION btree_gist;
CREATE EXTENSION pg_trgm;

CREATE TABLE keys (
    e mood, a int[], j jsonb, ip inet, net cidr, r tstzrange, c shop.address, b bit(2), v varbit(5), mac macaddr,
    tz timetz(2), ts tsvector, ci citext, l ltree, h hstore, d code, lsn pg_lsn, span interval day to second(3),
    word text COLLATE "und-x-icu", n name, bytes bytea
);
CREATE INDEX keys_all ON keys (e, a, j, ip, net, r, c, b, v, mac, tz, ts, ci, l, h, d, lsn, span, word, n, bytes);
CREATE INDEX keys_gin ON keys USING gin (a, j jsonb_path_ops, ts, h, word gin_trgm_ops);
CREATE INDEX keys_gist ON keys USING gist (r, l);
CREATE INDEX keys_hash ON keys USING hash (word);
CREATE INDEX keys_brin ON keys USING brin (span);

CREATE TABLE bookings (room int, during tsrange, EXCLUDE USING gist (room WITH =, during WITH &&));
CREATE TABLE notes (
    id int PRIMARY KEY, customer int REFERENCES shop.customers ON DELETE SET NULL, author citext REFERENCES accounts
) WITH (fillfactor = 70);
ALTER TABLE notes ADD COLUMN stars int NOT NULL DEFAULT 3;
CREATE UNLOGGED TABLE scratch (n int);

CREATE TABLE events (day date NOT NULL, kind text CHECK (kind <> ''), PRIMARY KEY (day, kind)) PARTITION BY RANGE (day);
CREATE TABLE events_2024 PARTITION OF events FOR VALUES FROM ('2024-01-01') TO ('2025-01-01');
CREATE TABLE events_rest PARTITION OF events DEFAULT;
CREATE INDEX events_kind ON events (kind);
CREATE TABLE animals (name text NOT NULL, legs int CHECK (legs >= 0));
CREATE TABLE birds (wings int) INHERITS (animals);

CREATE FUNCTION longer(a text, b text) RETURNS text IMMUTABLE RETURN CASE WHEN length(b) > length(a) THEN b ELSE a END;
CREATE AGGREGATE longest(text) (SFUNC = longer, STYPE = text, INITCOND = '');
CREATE OPERATOR <#> (LEFTARG = text, RIGHTARG = text, FUNCTION = longer);
CREATE FUNCTION next_note() RETURNS bigint BEGIN ATOMIC SELECT nextval('countdown') + twice(max(id)) FROM notes; END;
CREATE VIEW doubled AS SELECT twice(id) AS id, author FROM notes;

CREATE PUBLICATION changes FOR TABLE notes (id, stars) WHERE (id > 0), accounts;
GRANT SELECT, UPDATE (stars) ON notes TO dump_owner WITH GRANT OPTION;
GRANT USAGE ON DOMAIN code TO dump_reader;
GRANT USAGE ON TYPE shop.address TO dump_reader;
GRANT SELECT ON SEQUENCE countdown TO dump_reader;
