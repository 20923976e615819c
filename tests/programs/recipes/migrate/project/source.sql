CREATE ROLE migrate_app LOGIN;
CREATE SCHEMA billing;
CREATE EXTENSION citext;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE customer (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    twice int GENERATED ALWAYS AS (id * 2) STORED,
    name citext UNIQUE, mood mood, score float8, facts jsonb, seen timestamptz, photo bytea, tags text[]
);
INSERT INTO customer (name, mood, score, facts, seen, photo, tags)
    SELECT 'N' || i, 'low', i / 7.0, jsonb_build_object('k', i), '2024-01-31 12:00+01', '\x00ff', ARRAY['ä', NULL]
    FROM generate_series(1, 500) AS i;
-- Larger than one batch.
CREATE TABLE billing."Odd ""name" (id serial PRIMARY KEY, customer int REFERENCES customer, note text);
INSERT INTO billing."Odd ""name" (customer, note) SELECT i, repeat('x', 20000) FROM generate_series(1, 500) AS i;
CREATE TABLE keyless (n int, note text);
INSERT INTO keyless VALUES (1, E'a\n\\.\t'), (1, E'a\n\\.\t'), (NULL, NULL);
ALTER TABLE keyless OWNER TO migrate_app;
CREATE MATERIALIZED VIEW moods AS SELECT mood, count(*) FROM customer GROUP BY 1;
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN new.note = 'stamped'; RETURN new; END$$;
CREATE TRIGGER stamp BEFORE INSERT ON billing."Odd ""name" FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE SEQUENCE unused START 5;
ALTER DATABASE source SET search_path = public, billing;

-- Quorate refuses these.
CREATE FUNCTION native(int, int) RETURNS int LANGUAGE internal IMMUTABLE AS 'int4pl';
CREATE VIEW sums AS SELECT native(n, n) FROM keyless;
SELECT lo_create(0);
