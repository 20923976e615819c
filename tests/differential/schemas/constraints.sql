-- Checks and generated columns.
CREATE TABLE ware (id int PRIMARY KEY, price numeric(8,2) CHECK (price > 0), tax numeric(8,2), state varchar(8) DEFAULT 'new' NOT NULL CHECK (state IN ('new', 'old')), gross numeric GENERATED ALWAYS AS (price + tax) STORED, CHECK (tax BETWEEN 0 AND ware.price OR NOT id <> -1), CONSTRAINT "Short" CHECK (length(state) * 2 + 1 < 9 AND state LIKE '%'))
INSERT INTO ware VALUES (1, 10, 2), (2, NULL, 1) RETURNING *
INSERT INTO ware VALUES (3, 0, 0)
INSERT INTO ware VALUES (3, 1, 0, 'broken')
INSERT INTO ware VALUES (3, 1, 0, 'new', 5)
UPDATE ware SET tax = 11 WHERE id = 1
UPDATE ware SET tax = 3 RETURNING gross
UPDATE ware SET gross = 3
ALTER TABLE ware ADD CHECK (tax < 3)
ALTER TABLE ware ADD CONSTRAINT low CHECK (tax < 3) NOT VALID
ALTER TABLE ware ADD CONSTRAINT low CHECK (true)
INSERT INTO ware VALUES (3, 9, 4)
SELECT conname, convalidated, conkey, pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) FROM pg_constraint WHERE conrelid = 'ware'::regclass
ALTER TABLE ware VALIDATE CONSTRAINT low
UPDATE ware SET tax = 1
ALTER TABLE ware VALIDATE CONSTRAINT low
ALTER TABLE ware VALIDATE CONSTRAINT ware_pkey
ALTER TABLE ware ADD half numeric GENERATED ALWAYS AS (price / 2) STORED CHECK (half > 1)
SELECT * FROM ware
SELECT concat_ws(' ', column_name, column_default, is_generated, generation_expression) FROM information_schema.columns WHERE table_name = 'ware'
CREATE TABLE bad (a int CHECK (a))
CREATE TABLE bad (a int CHECK (b > 0))
CREATE TABLE bad (a int CHECK (a > (SELECT 1)))
CREATE TABLE bad (a int CHECK (sum(a) > 1))
CREATE TABLE bad (a float8 GENERATED ALWAYS AS (random()) STORED)
CREATE TABLE bad (a int GENERATED ALWAYS AS (b) STORED, b int GENERATED ALWAYS AS (1) STORED)
CREATE TABLE apart (a int, EXCLUDE (a WITH =))
INSERT INTO apart VALUES (1), (2)
INSERT INTO apart VALUES (1)
DROP TABLE IF EXISTS apart

-- Foreign keys with every action.
CREATE TABLE parent (id bigint PRIMARY KEY, code text UNIQUE, note text)
INSERT INTO parent SELECT i, 'c' || i FROM generate_series(0, 9) i
CREATE TABLE child (id int PRIMARY KEY, plain int REFERENCES parent, strict int REFERENCES parent ON DELETE RESTRICT ON UPDATE RESTRICT, follows smallint REFERENCES parent (id) ON UPDATE CASCADE ON DELETE CASCADE, nulled varchar(9) REFERENCES parent (code) ON DELETE SET NULL ON UPDATE SET NULL, reset int DEFAULT 0 REFERENCES parent ON DELETE SET DEFAULT ON UPDATE SET DEFAULT)
CREATE INDEX ON child (follows)
CREATE TABLE grandchild (child int REFERENCES child ON DELETE CASCADE, n int, PRIMARY KEY (child, n))
INSERT INTO child VALUES (1, 1, 2, 3, 'c4', 5), (2, NULL, NULL, 6, 'c7', 8)
INSERT INTO grandchild VALUES (1, 1), (2, 1), (2, 2)
INSERT INTO child VALUES (3, 99)
UPDATE child SET nulled = 'none' WHERE id = 1
UPDATE parent SET note = 'any', id = id
DELETE FROM parent WHERE id = 1
UPDATE parent SET id = 21 WHERE id = 1
DELETE FROM parent WHERE id = 2
UPDATE parent SET id = 99999 WHERE id = 3
UPDATE parent SET id = id + 20, code = code || '!' WHERE id IN (3, 4, 5)
DELETE FROM parent WHERE id IN (7, 8)
SELECT * FROM child
DELETE FROM parent WHERE id = 0
DELETE FROM parent WHERE id = 6
SELECT * FROM child JOIN grandchild ON child = id
INSERT INTO parent VALUES (23) ON CONFLICT (id) DO UPDATE SET id = 33
SELECT follows FROM child
INSERT INTO child (id, plain) SELECT i, CASE i WHEN 700 THEN 77 ELSE 1 END FROM generate_series(10, 6000) i
SELECT conname, confrelid::regclass, conindid::regclass, conkey, confkey, confupdtype, confdeltype, confmatchtype, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f' AND conrelid = 'child'::regclass
SELECT concat_ws(' ', constraint_name, unique_constraint_name, update_rule, delete_rule, k.column_name, position_in_unique_constraint, c.table_name, c.column_name) FROM information_schema.referential_constraints JOIN information_schema.key_column_usage k USING (constraint_name) JOIN information_schema.constraint_column_usage c USING (constraint_name) WHERE k.table_name = 'child'
CREATE TABLE bad (a int REFERENCES nowhere)
CREATE TABLE bad (a text REFERENCES parent)
CREATE TABLE bad (a text REFERENCES parent (note))
CREATE TABLE bad (a text REFERENCES parent (nothing))
CREATE TABLE bad (a int REFERENCES grandchild)
CREATE TABLE bad (a int REFERENCES bad)
CREATE TABLE pair (a int, b int, FOREIGN KEY (a, b) REFERENCES grandchild (n, child) MATCH FULL)
INSERT INTO grandchild VALUES (1, 2)
INSERT INTO pair VALUES (2, 1), (NULL, NULL)
INSERT INTO pair VALUES (1, 2)
INSERT INTO pair VALUES (1, NULL)
DELETE FROM parent WHERE id = 33
ALTER TABLE pair DROP CONSTRAINT pair_a_b_fkey, ADD FOREIGN KEY (a, b) REFERENCES grandchild (n, child) ON DELETE SET NULL (a)
DELETE FROM parent WHERE id = 33
SELECT * FROM pair
TRUNCATE parent
DROP TABLE parent
ALTER TABLE parent DROP CONSTRAINT parent_code_key
ALTER TABLE parent DROP COLUMN id
TRUNCATE child CASCADE
SELECT count(*) FROM pair
DROP TABLE child CASCADE
INSERT INTO grandchild VALUES (404, 1)
DROP TABLE grandchild, pair

-- To the table itself.
CREATE TABLE tree (id int, up int REFERENCES tree ON DELETE CASCADE ON UPDATE CASCADE, PRIMARY KEY (id))
INSERT INTO tree SELECT i, nullif(i / 2, 0) FROM generate_series(200, 1, -1) i
INSERT INTO tree VALUES (500, 500)
UPDATE tree SET id = id + 1000
DELETE FROM tree WHERE id = 1002
SELECT count(*), sum(id), sum(up) FROM tree

-- Foreign keys that share a column, to one table and to two.
CREATE TABLE site (tenant int, id int, PRIMARY KEY (tenant, id))
CREATE TABLE route (name text, tenant int, a int, b int, PRIMARY KEY (tenant, name), FOREIGN KEY (tenant, a) REFERENCES site ON UPDATE CASCADE, FOREIGN KEY (tenant, b) REFERENCES site ON UPDATE CASCADE)
CREATE TABLE depot (tenant int, site int, PRIMARY KEY (tenant, site), FOREIGN KEY (tenant, site) REFERENCES site ON UPDATE CASCADE)
CREATE TABLE tour (driver text, tenant int, route text, depot int, FOREIGN KEY (tenant, route) REFERENCES route ON UPDATE CASCADE, FOREIGN KEY (tenant, depot) REFERENCES depot ON UPDATE CASCADE)
INSERT INTO site VALUES (2, 1), (3, 1)
INSERT INTO route VALUES ('two', 2, 1, 1), ('three', 3, 1, 1)
INSERT INTO depot VALUES (2, 1), (3, 1)
INSERT INTO tour VALUES ('ann', 2, 'two', 1), ('bob', 3, 'three', 1)
UPDATE site SET tenant = tenant - 1
SELECT name, tenant FROM route ORDER BY 1
SELECT driver, tenant FROM tour ORDER BY 1

-- Several actions for one row, which has children of its own.
CREATE TABLE port (id int PRIMARY KEY)
CREATE TABLE leg (a int REFERENCES port ON UPDATE CASCADE ON DELETE CASCADE, b int REFERENCES port ON UPDATE CASCADE ON DELETE SET NULL, via int REFERENCES port ON UPDATE SET NULL ON DELETE RESTRICT, UNIQUE (a, b))
CREATE TABLE fare (a int, b int, price int, FOREIGN KEY (a, b) REFERENCES leg (a, b) ON UPDATE CASCADE ON DELETE CASCADE)
INSERT INTO port VALUES (1), (2), (3), (4)
INSERT INTO leg VALUES (1, 2, 3), (2, 1, 3), (3, 4, 1)
INSERT INTO fare VALUES (1, 2, 12), (2, 1, 21), (3, 4, 34)
UPDATE port SET id = id + 10
SELECT * FROM fare ORDER BY price
UPDATE leg SET via = 11 WHERE a <> 12
DELETE FROM port WHERE id = 11
UPDATE leg SET via = NULL WHERE a = 13
DELETE FROM port WHERE id = 11
SELECT * FROM leg ORDER BY a
SELECT * FROM fare ORDER BY price

-- Deferred, and added later.
CREATE TABLE late (id int PRIMARY KEY, parent int)
INSERT INTO late VALUES (1, 404)
ALTER TABLE late ADD CONSTRAINT waits FOREIGN KEY (parent) REFERENCES parent
ALTER TABLE late ADD CONSTRAINT waits FOREIGN KEY (parent) REFERENCES parent DEFERRABLE INITIALLY DEFERRED NOT VALID
ALTER TABLE late VALIDATE CONSTRAINT waits
UPDATE late SET parent = 1
ALTER TABLE late VALIDATE CONSTRAINT waits
INSERT INTO late VALUES (2, 50)
BEGIN
INSERT INTO late VALUES (2, 50), (3, 51)
DELETE FROM parent WHERE id = 1
INSERT INTO parent VALUES (50), (1)
DELETE FROM late WHERE id = 3
COMMIT
BEGIN
DELETE FROM parent WHERE id = 50
COMMIT
BEGIN
INSERT INTO late VALUES (4, 60)
SAVEPOINT s
SET CONSTRAINTS waits IMMEDIATE
ROLLBACK TO s
INSERT INTO parent VALUES (60)
SET CONSTRAINTS ALL IMMEDIATE
INSERT INTO late VALUES (5, 61)
ROLLBACK TO s
COMMIT
SELECT * FROM late
SET CONSTRAINTS nothing DEFERRED
SET CONSTRAINTS late_pkey DEFERRED
ALTER TABLE late ALTER CONSTRAINT waits NOT DEFERRABLE
BEGIN
SET CONSTRAINTS ALL DEFERRED
INSERT INTO late VALUES (4, 60)
ROLLBACK

-- One constraint is checked while another goes on waiting.
CREATE TABLE early (parent int CONSTRAINT is_due REFERENCES parent INITIALLY DEFERRED)
CREATE TABLE tardy (parent int REFERENCES parent INITIALLY DEFERRED)
BEGIN
INSERT INTO tardy VALUES (71)
INSERT INTO early VALUES (70)
INSERT INTO parent VALUES (70)
SET CONSTRAINTS is_due IMMEDIATE
ALTER TABLE early ALTER parent TYPE bigint
COMMIT
-- What was checked behind a savepoint is open again after it, and what has waited all the time still does.
BEGIN
INSERT INTO early VALUES (72)
INSERT INTO tardy VALUES (73)
INSERT INTO parent VALUES (73)
SAVEPOINT before_parent
INSERT INTO parent VALUES (72)
SET CONSTRAINTS is_due IMMEDIATE
ROLLBACK TO before_parent
COMMIT
DROP TABLE early, tardy

-- Times are read once, by the session that writes the constraint.
SET TIME ZONE 'Asia/Tokyo'
CREATE TABLE dated (at timestamptz CHECK (at >= '2020-01-01'))
CREATE UNIQUE INDEX ON dated (coalesce(at, timestamptz '2020-01-01'))
SET TIME ZONE 'UTC'
INSERT INTO dated VALUES ('2019-12-31 15:00')
INSERT INTO dated VALUES ('2019-12-31 14:00')
INSERT INTO dated VALUES (NULL) ON CONFLICT DO NOTHING RETURNING *
