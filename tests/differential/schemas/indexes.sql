-- UNIQUE on any columns.
CREATE TABLE person (id int PRIMARY KEY, email varchar(40) UNIQUE, a int, b text, gone date, UNIQUE (a, b), UNIQUE (email))
INSERT INTO person VALUES (1, 'ann', 1, 'x'), (2, 'bob', 1, NULL), (3, NULL, 1, NULL), (4, NULL, 2, 'x')
INSERT INTO person VALUES (5, 'ann')
INSERT INTO person VALUES (5, 'cyd'), (6, 'cyd')
UPDATE person SET a = 1 WHERE id = 4
UPDATE person SET id = 11 WHERE email = 'ann'
SELECT * FROM person WHERE email = 'ann'
SELECT id FROM person WHERE email IS NULL
BEGIN
DELETE FROM person WHERE email = 'bob'
INSERT INTO person VALUES (5, 'bob')
SAVEPOINT s
INSERT INTO person VALUES (6, 'bob')
ROLLBACK TO s
SELECT id FROM person WHERE email = 'bob' FOR UPDATE
COMMIT
CREATE UNIQUE INDEX ON person (a)
ALTER TABLE person ADD UNIQUE (id, b, id)
CREATE TABLE twice (a int, UNIQUE (a, a))
CREATE UNIQUE INDEX ON person (email) NULLS NOT DISTINCT
CREATE UNIQUE INDEX present ON person (lower(b), a) WHERE gone IS NULL
INSERT INTO person VALUES (7, 'dan', 2, 'X')
INSERT INTO person VALUES (7, 'dan', 2, 'X', '2026-01-01')
UPDATE person SET gone = NULL
CREATE INDEX present ON person (a)
CREATE INDEX IF NOT EXISTS present ON person (a)
CREATE INDEX ON person (nothing)
CREATE INDEX ON nowhere (a)
CREATE INDEX ON person ((a + random()))
CREATE INDEX ON person (a) WHERE gone < now()
CREATE INDEX ON person (((SELECT 1)))
CREATE INDEX ON person (sum(a))
CREATE INDEX ON person (a text_pattern_ops)
CREATE INDEX ON person (a no_ops)
CREATE INDEX ON person ((1 / (a - 1)))
CREATE INDEX CONCURRENTLY ON person (email varchar_pattern_ops)
CREATE INDEX ON person USING btree (a DESC NULLS LAST, b NULLS FIRST) INCLUDE (gone) WHERE gone > '2020-01-01'
CREATE INDEX ON person ((a * 2 + 1), lower(email) DESC)
BEGIN
CREATE INDEX CONCURRENTLY ON person (a)
ROLLBACK
DROP INDEX person_email_key
DROP INDEX person_pkey
DROP INDEX person
DROP INDEX nowhere
DROP INDEX IF EXISTS nowhere
ALTER INDEX present RENAME TO "Here"
REINDEX TABLE person
SELECT indexname, indexdef FROM pg_indexes WHERE tablename = 'person'
SELECT indexrelid::regclass, indnatts, indnkeyatts, indisunique, array_to_string(indkey, ' '), array_to_string(indoption, ' '), pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid, true), pg_get_indexdef(indexrelid, 1, true) FROM pg_index WHERE indrelid = 'person'::regclass
DROP INDEX CONCURRENTLY "Here"
CREATE UNIQUE INDEX later ON person (id, a)
ALTER TABLE person ADD CONSTRAINT adopted UNIQUE USING INDEX later
SELECT conname, contype, conkey, conindid::regclass, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'person'::regclass
CREATE TABLE keyless (a int UNIQUE NULLS NOT DISTINCT, b int)
INSERT INTO keyless VALUES (NULL, 1), (1, 1)
INSERT INTO keyless VALUES (NULL, 2)
UPDATE keyless SET b = 5 WHERE a IS NULL RETURNING *

-- Built online, and read in every way.
CREATE TABLE event (id int PRIMARY KEY, kind int, amount numeric, name text, person int)
INSERT INTO event SELECT i, nullif(i % 50, 7), i % 13 * 1.50, 'n' || i, i % 20 FROM generate_series(1, 3000) i
UPDATE event SET name = 'n1' WHERE id = 2999
CREATE UNIQUE INDEX by_name ON event (name)
SELECT to_regclass('by_name'), (SELECT count(*) FROM pg_stat_progress_create_index)
DELETE FROM event WHERE id = 2999
ALTER TABLE event ADD CONSTRAINT by_name UNIQUE (name)
CREATE INDEX ON event (kind, id DESC) INCLUDE (amount)
CREATE INDEX ON event (amount)
BEGIN
INSERT INTO event VALUES (0, 3, 1.5, 'n%', 11)
CREATE INDEX ON event (person)
SELECT count(*) FROM event WHERE person = 11
COMMIT
SELECT id, amount FROM event WHERE kind = 3 ORDER BY id DESC LIMIT 4
SELECT * FROM event WHERE kind = 3 AND id > 100 AND person = 3 ORDER BY id LIMIT 3 OFFSET 2
SELECT kind, id FROM event ORDER BY kind DESC, id LIMIT 70
SELECT count(*) FROM event WHERE kind > 47
SELECT count(*) FROM event WHERE kind IN (1, 2, 2, NULL) AND id BETWEEN 51 AND 152
SELECT amount FROM event WHERE amount = 1.5 AND id < 20
SELECT name FROM event WHERE name LIKE 'n299%'
SELECT name FROM event WHERE name LIKE 'n\%'
SELECT (SELECT min(kind) FROM event), (SELECT max(kind) FROM event), (SELECT max(name) FROM event), (SELECT min(id) FROM event WHERE kind = 7), (SELECT max(id) FROM event)
SELECT p.email, count(*), sum(e.amount) FROM person p JOIN event e ON e.person = p.id WHERE p.email = 'ann' GROUP BY 1
SELECT e.id, p.email FROM event e LEFT JOIN person p ON p.id = e.person WHERE e.name IN ('n5', 'n6')
SELECT p.id, e.id FROM person p LEFT JOIN event e ON e.person = p.id AND e.name = 'n5'
SELECT count(*) FROM event a JOIN event b ON b.id = a.id WHERE a.id BETWEEN 1 AND 2000
ANALYZE event
UPDATE event SET kind = kind + 1 WHERE kind > 45
DELETE FROM event WHERE kind IS NULL
SELECT kind, count(*) FROM event WHERE kind > 44 OR kind IS NULL GROUP BY 1

-- DEFERRABLE.
CREATE TABLE place (id int PRIMARY KEY, rank int CONSTRAINT ranked UNIQUE DEFERRABLE)
INSERT INTO place VALUES (1, 1), (2, 2), (3, NULL), (4, NULL)
UPDATE place SET rank = 3 - rank
UPDATE place SET rank = 1 WHERE id = 1
BEGIN
SET CONSTRAINTS ranked DEFERRED
UPDATE place SET rank = 1 WHERE id = 1
SELECT id FROM place WHERE rank = 1
UPDATE place SET rank = 2 WHERE id = 2
COMMIT
BEGIN
SET CONSTRAINTS ALL DEFERRED
INSERT INTO place VALUES (5, 1)
COMMIT
ALTER TABLE place ADD UNIQUE NULLS NOT DISTINCT (rank) INITIALLY DEFERRED
INSERT INTO place VALUES (9, 1) ON CONFLICT (rank) DO NOTHING

-- Values that are equal and can be told apart.
CREATE TABLE price (id int PRIMARY KEY, n numeric, note text)
CREATE INDEX ON price (n)
CREATE INDEX ON price (note) INCLUDE (n)
CREATE UNIQUE INDEX ON price ((n::text))
INSERT INTO price VALUES (1, 1.0, 'a')
UPDATE price SET n = 1.00
SELECT n FROM price WHERE n = 1
SELECT n FROM price WHERE note = 'a'
-- differs: the detail shows an expression as it is stored, not as pg_get_indexdef does
INSERT INTO price VALUES (2, 1.00)
INSERT INTO price VALUES (2, 1.0)

-- Parts of one name.
CREATE INDEX ON price (lower(note), lower(n::text), (id + 1), (id + 2), (note::text COLLATE "C"))
SELECT attrelid::regclass::text, attname FROM pg_attribute WHERE attrelid::regclass::text LIKE 'price_lower%'
