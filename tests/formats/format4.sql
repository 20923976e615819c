-- Placements, constraints, inheritance, extensions, privileges and logical replication, which came with format 4.
CREATE EXTENSION btree_gist;
CREATE EXTENSION ltree;
CREATE EXTENSION vector;
ALTER DATABASE demo PLACEMENT auto;
ALTER DATABASE demo SEQUENCES ordered;
COMMENT ON DATABASE demo IS 'A fixture';
CREATE SCHEMA hotel;

CREATE TABLE hotel.room (
    id serial PRIMARY KEY, name text COLLATE "de-x-icu" CONSTRAINT has_name NOT NULL, path ltree, look vector(3),
    half halfvec(2), sparse sparsevec(5), doc jsonb, words tsvector, beds integer CHECK (beds > 0) NOT ENFORCED,
    floor integer GENERATED ALWAYS AS (JSON_VALUE(doc, '$.floor.integer()' RETURNING integer)) STORED
);
CREATE UNIQUE INDEX room_name ON hotel.room (name);
CREATE INDEX room_path ON hotel.room (path);
CREATE INDEX room_initial ON hotel.room (substr(name, '2'));
CREATE TRIGGER words BEFORE INSERT OR UPDATE ON hotel.room FOR EACH ROW
    EXECUTE FUNCTION tsvector_update_trigger(words, 'pg_catalog.english', name);
INSERT INTO hotel.room (name, path, look, half, sparse, doc, beds)
SELECT (ARRAY['Zimmer', 'Äpfel', 'boxes'])[i], ('house.wing' || i)::ltree, ARRAY[i, 0.5, -1]::vector, '[1.5,2]',
       '{1:1,4:2.5}/5', jsonb_build_object('floor', i::text), i - 1
FROM generate_series(1, 3) AS g(i);

CREATE TABLE hotel.booking (
    room integer REFERENCES hotel.room, days int4range, EXCLUDE USING gist (room WITH =, days WITH &&)
) DISTRIBUTE BY HOME (4000);
INSERT INTO hotel.booking VALUES (1, '[1,5)'), (1, '[5,9)'), (2, '[1,9)');
CREATE TABLE hotel.rate (room integer, days int4range, price integer, PRIMARY KEY (room, days WITHOUT OVERLAPS));
INSERT INTO hotel.rate VALUES (1, '[1,10)', 80), (1, '[10,20)', 90);

-- A table and an index whose distribution has changed.
CREATE TABLE hotel.guest (id integer PRIMARY KEY, city text, age integer);
INSERT INTO hotel.guest SELECT i, 'city ' || i % 3, 20 + i FROM generate_series(1, 12) AS g(i);
ALTER TABLE hotel.guest DISTRIBUTE BY HASH (id);
CREATE GLOBAL INDEX guest_city ON hotel.guest (city, age);
ALTER INDEX hotel.guest_city DISTRIBUTE BY HASH (city, age);

CREATE TABLE hotel.staff (id integer, name text, CHECK (id < 100) NO INHERIT);
CREATE TABLE hotel.cook (dish text) INHERITS (hotel.staff);
INSERT INTO hotel.staff VALUES (1, 'Ann');
INSERT INTO hotel.cook VALUES (100, 'Bob', 'soup');

CREATE TABLE hotel.bill (id integer PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE hotel.bill_low PARTITION OF hotel.bill FOR VALUES FROM (0) TO (10);
CREATE TABLE hotel.bill_rest PARTITION OF hotel.bill DEFAULT;
CREATE TABLE hotel.payment (bill integer REFERENCES hotel.bill ON DELETE CASCADE);
INSERT INTO hotel.bill VALUES (1), (11);
INSERT INTO hotel.payment VALUES (1), (11);

CREATE FUNCTION hotel.times(a integer, b integer) RETURNS integer IMMUTABLE STRICT RETURN a * b;
CREATE AGGREGATE hotel.product(integer) (SFUNC = hotel.times, STYPE = integer, INITCOND = '1');
CREATE OPERATOR hotel.** (LEFTARG = integer, RIGHTARG = integer, FUNCTION = hotel.times);
-- The body keeps its meaning through its pinned names.
CREATE FUNCTION hotel.oldest() RETURNS integer RETURN (SELECT max(age) FROM hotel.guest);
ALTER TABLE hotel.guest RENAME age TO years;

CREATE ROLE manager;
CREATE ROLE clerk;
CREATE ROLE auditor IN ROLE pg_read_all_data;
GRANT USAGE ON SCHEMA hotel TO PUBLIC;
GRANT SELECT, MAINTAIN ON hotel.guest TO manager WITH GRANT OPTION;
SET ROLE manager;
GRANT SELECT ON hotel.guest TO clerk;
RESET ROLE;
ALTER TABLE hotel.payment OWNER TO manager;
REVOKE UPDATE ON hotel.payment FROM manager;

ALTER TABLE hotel.staff REPLICA IDENTITY FULL;
CREATE PUBLICATION guests FOR TABLE hotel.guest (id, city) WHERE (id > 2), ONLY hotel.staff;
SELECT FROM pg_create_logical_replication_slot('fixture', 'test_decoding');
UPDATE hotel.guest SET years = 40 WHERE id = 3;
-- The slot's reader needs the former definition for the change above.
ALTER TABLE hotel.guest ADD note text;
