-- Schemas, types, views, routines, triggers, policies, partitions and index methods, which came with format 3.
CREATE EXTENSION citext;
CREATE EXTENSION hstore;
CREATE EXTENSION pg_trgm;
CREATE SCHEMA shop;
CREATE TYPE shop.state AS ENUM ('new', 'sold');
ALTER TYPE shop.state ADD VALUE 'held' BEFORE 'sold';
CREATE TYPE shop.size AS (width integer, unit text);
CREATE DOMAIN shop.code AS text CHECK (VALUE ~ '^[a-z]+\d+\y');

CREATE TABLE shop.item (
    id integer PRIMARY KEY, code shop.code UNIQUE, name citext UNIQUE, title text COLLATE "de-x-icu",
    state shop.state DEFAULT 'new', size shop.size, doc jsonb, source json, labels hstore, tags text[], grid integer[],
    address inet, mask bit(4), opens timetz, stock int4range, huge numeric(60, 5), body text,
    words tsvector GENERATED ALWAYS AS (to_tsvector('english', title)) STORED
);
COMMENT ON TABLE shop.item IS 'Things for sale';
CREATE INDEX item_keys ON shop.item (state, address, stock, huge, tags);
CREATE INDEX item_suffix ON shop.item (substr(code, 5)) WHERE code ~ '\d$';
CREATE INDEX item_doc ON shop.item USING gin (doc);
CREATE INDEX item_words ON shop.item USING gin (words);
CREATE INDEX item_title ON shop.item USING gin (title gin_trgm_ops);

CREATE TABLE shop.audit (item integer, action text) PARTITION BY RANGE (item);
CREATE TABLE shop.audit_low PARTITION OF shop.audit FOR VALUES FROM (0) TO (4);
CREATE TABLE shop.audit_rest PARTITION OF shop.audit DEFAULT;
CREATE FUNCTION shop.record() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO shop.audit VALUES (NEW.id, TG_OP); RETURN NEW; END';
CREATE TRIGGER record AFTER INSERT OR UPDATE OF state ON shop.item FOR EACH ROW WHEN (NEW.id > 1)
    EXECUTE FUNCTION shop.record();

INSERT INTO shop.item (id, code, name, title, size, doc, source, labels, tags, grid, address, mask, opens, stock, huge)
SELECT i, 'item' || i, 'Name' || i, (ARRAY['Zebras running', 'Äpfel', 'blue boxes'])[i % 3 + 1],
       ROW(i, 'cm')::shop.size, jsonb_build_object('n', i, 'list', jsonb_build_array(1.50, NULL)), '{"a": 1,  "a": 2}',
       hstore('n', i::text), ARRAY['tag' || i], '{{1,2},{3,4}}', '10.0.0.0/8'::inet + i, i::bit(4), '09:00+02',
       int4range(i, 10), 1e50 + i
FROM generate_series(1, 6) AS g(i);
-- Longer than a row of format 2.
UPDATE shop.item SET body = repeat('0123456789', 120000), state = 'held' WHERE id = 2;

CREATE FUNCTION shop.count_in(wanted shop.state DEFAULT 'new') RETURNS bigint
    RETURN (SELECT count(*) FROM shop.item WHERE state = wanted);
CREATE PROCEDURE shop.sell(item_id integer) BEGIN ATOMIC UPDATE shop.item SET state = 'sold' WHERE id = item_id; END;
CREATE VIEW shop.unsold AS SELECT id, code, state FROM shop.item WHERE state < 'sold' WITH CHECK OPTION;
CREATE VIEW shop.pair AS
    WITH ids AS (SELECT id FROM shop.unsold) SELECT a.id, b.id AS next FROM ids a JOIN ids b ON b.id = a.id + 1;
CREATE MATERIALIZED VIEW shop.total AS SELECT state, count(*) FROM shop.item GROUP BY state;
ALTER TABLE shop.item ENABLE ROW LEVEL SECURITY;
CREATE POLICY even ON shop.item USING (id % 2 = 0);
GRANT USAGE ON SCHEMA shop TO PUBLIC;
GRANT SELECT ON shop.item TO PUBLIC;
