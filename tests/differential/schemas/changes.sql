CREATE TABLE author (id int PRIMARY KEY, name varchar(5) UNIQUE CHECK (name <> ''), born text, initial text GENERATED ALWAYS AS (left(born, 1)) STORED)
CREATE TABLE book (id int PRIMARY KEY, author int NOT NULL REFERENCES author, price numeric(6,2) UNIQUE CHECK (price > 1), year text)
CREATE INDEX ON book (lower(year)) WHERE price > 2
INSERT INTO author VALUES (1, 'Ann', '1950'), (2, 'Bobby', NULL)
INSERT INTO book VALUES (1, 1, 2.25, '1980'), (2, 2, 2.40, '1990')
ALTER TABLE author ALTER name TYPE varchar(3)
ALTER TABLE author ALTER name TYPE varchar(50), ALTER id SET DATA TYPE bigint
ALTER TABLE author ALTER born TYPE int USING born::int
ALTER TABLE author ALTER id TYPE text
ALTER TABLE author ALTER id TYPE int USING id + 1
ALTER TABLE book ALTER price TYPE int
ALTER TABLE book ALTER price TYPE numeric USING price - 2
ALTER TABLE book ALTER author TYPE bigint USING NULL
ALTER TABLE book ALTER year TYPE int
ALTER TABLE book ALTER year TYPE int USING year::int
ALTER TABLE book ALTER price TYPE float8 USING price * id
SELECT * FROM book WHERE price = 4.8
DELETE FROM author WHERE name = 'Ann'
ALTER TABLE book RENAME year TO "Year"
ALTER TABLE author RENAME born TO birth
ALTER TABLE author RENAME name TO called
ALTER TABLE author RENAME TO writer
ALTER TABLE writer RENAME CONSTRAINT author_name_key TO one_name
ALTER TABLE writer RENAME CONSTRAINT author_name_check TO one_name
ALTER TABLE writer RENAME CONSTRAINT author_pkey TO book
ALTER TABLE book RENAME CONSTRAINT book_author_fkey TO written
INSERT INTO writer VALUES (3, 'Ann')
INSERT INTO writer VALUES (3, '', '2000')
INSERT INTO book VALUES (3, 3)
CREATE TABLE author (id int PRIMARY KEY)
SELECT conrelid::regclass, conname, contype FROM pg_constraint WHERE conrelid IN ('author'::regclass, 'writer'::regclass, 'book'::regclass)
SELECT pg_get_indexdef('book_lower_idx'::regclass, 1, false)
ALTER TABLE writer DROP birth
BEGIN
ALTER TABLE writer ALTER initial DROP EXPRESSION
UPDATE writer SET initial = 'x' RETURNING *
ROLLBACK
ALTER TABLE writer DROP birth CASCADE
ALTER TABLE book DROP price
SELECT indexname FROM pg_indexes WHERE tablename = 'book'
ALTER TABLE book DROP CONSTRAINT nothing
ALTER TABLE book DROP CONSTRAINT IF EXISTS nothing
ALTER TABLE book ADD PRIMARY KEY (author, id), DROP CONSTRAINT book_pkey
INSERT INTO book VALUES (1, 2), (2, 1)
ALTER TABLE book DROP id
ALTER TABLE book ADD PRIMARY KEY ("Year")
ALTER TABLE book ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid()
ALTER TABLE book ADD editor int DEFAULT 9 REFERENCES writer
ALTER TABLE book ADD editor int DEFAULT 1 UNIQUE
SELECT author, "Year" FROM book
BEGIN
ALTER TABLE book ADD editor int CONSTRAINT edited REFERENCES writer DEFERRABLE INITIALLY DEFERRED
SET CONSTRAINTS edited IMMEDIATE
UPDATE book SET editor = 3 - author
ALTER TABLE book ALTER editor SET NOT NULL, DROP author
CREATE INDEX ON book (editor)
SAVEPOINT s
ALTER TABLE writer DROP CONSTRAINT author_pkey CASCADE
DELETE FROM writer
ROLLBACK TO s
COMMIT
DELETE FROM writer WHERE id = 2
SELECT "Year" FROM book WHERE editor = 2
CREATE TABLE a_table_whose_name_takes_nearly_all_of_the_room_that_there_is (and_a_column_whose_name_is_not_much_shorter serial PRIMARY KEY CHECK (true) CHECK (true))
SELECT relname FROM pg_class WHERE relname LIKE 'a\_table%' UNION ALL SELECT conname FROM pg_constraint WHERE conname LIKE 'a\_table%'

-- Enough rows for a type to be changed online.
CREATE TABLE reading (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, before int REFERENCES reading, value text NOT NULL UNIQUE)
INSERT INTO reading (before, value) SELECT nullif(i - 1, 0), i::text FROM generate_series(1, 1200) i
ALTER TABLE reading ADD unit int DEFAULT 7 CHECK (unit > 0)
ALTER TABLE reading ALTER id TYPE bigint
ALTER TABLE reading ALTER value TYPE int USING least(value::int, 1199)
ALTER TABLE reading ALTER value TYPE int USING nullif(value::int, 1199)
ALTER TABLE reading ALTER value TYPE smallint USING value::int * 30
ALTER TABLE reading ALTER unit TYPE numeric USING unit - id
ALTER TABLE reading ALTER value TYPE int USING value::int * unit
SELECT *, (SELECT seqmax FROM pg_sequence WHERE seqrelid = 'reading_id_seq'::regclass) FROM reading WHERE value = 700
SELECT indkey[0], indkey[1], generate_subscripts(indkey, 1) FROM pg_index WHERE indrelid = 'reading'::regclass
DELETE FROM reading WHERE id = 5
DROP TABLE reading

-- Several actions see the old row, and come in PostgreSQL's order.
CREATE TABLE several (a int PRIMARY KEY, b int CHECK (a < b) NO INHERIT, up int REFERENCES several, yes int DEFAULT 1)
INSERT INTO several VALUES (2, 3, 2)
ALTER TABLE several ALTER a TYPE bigint USING a * 100, ALTER b TYPE bigint USING a * b * 100, ALTER up TYPE bigint USING a * 100
ALTER TABLE several ALTER a TYPE text, ALTER b TYPE text, ALTER up TYPE text, ALTER yes TYPE bool USING yes <> 0, ALTER yes DROP DEFAULT
ALTER TABLE several ALTER yes TYPE int USING 1, ALTER yes TYPE text
ALTER TABLE several ADD low int CHECK (low < high), ADD high int
SELECT * FROM several

-- A change of type leaves the deferred checks of other columns waiting.
CREATE TABLE shelf (id int PRIMARY KEY, label int DEFAULT NULL, code varchar(5) DEFAULT NULL)
CREATE TABLE crate (shelf int REFERENCES shelf INITIALLY DEFERRED)
CREATE TABLE aside (n int)
BEGIN
INSERT INTO crate VALUES (1)
ALTER TABLE aside ALTER n TYPE text
INSERT INTO shelf VALUES (1)
COMMIT
BEGIN
INSERT INTO crate VALUES (2)
ALTER TABLE crate ALTER shelf TYPE bigint
ROLLBACK

-- What the catalog makes of defaults that are none, and of indexes without names.
SELECT column_name, column_default FROM information_schema.columns WHERE table_name = 'shelf' ORDER BY 1
CREATE INDEX ON shelf ((label::text))
CREATE INDEX ON shelf ((CASE WHEN label > 0 THEN 1 END), (label + 1), lower(code))
SELECT indexrelid::regclass::text FROM pg_index WHERE indrelid = 'shelf'::regclass ORDER BY 1

-- A literal default is read once, as the type that its column has then.
CREATE TABLE stamp (id int PRIMARY KEY, at timestamptz DEFAULT '2020-01-01 00:00', made timestamp DEFAULT 'now', later timestamptz, n int DEFAULT '007', yes bool DEFAULT 'yes', day date DEFAULT '2020-1-1', code varchar(5) DEFAULT '0', pad char(3) DEFAULT 'ab', small int DEFAULT '08')
INSERT INTO stamp (id) VALUES (1)
SET TIME ZONE 'Asia/Tokyo'
ALTER TABLE stamp ALTER later SET DEFAULT '2020-01-01 09:00'
INSERT INTO stamp (id) VALUES (2)
SET TIME ZONE 'UTC'
INSERT INTO stamp (id) VALUES (3)
SELECT count(DISTINCT at), count(DISTINCT made), count(*) FILTER (WHERE later = at) FROM stamp
ALTER TABLE stamp ALTER n TYPE text, ALTER yes TYPE text, ALTER day TYPE text, ALTER pad TYPE text
ALTER TABLE stamp ALTER small TYPE text
INSERT INTO stamp (id) VALUES (4) RETURNING n, yes, day, pad, small
ALTER TABLE stamp ALTER code TYPE int USING code::int
ALTER TABLE stamp ALTER code DROP DEFAULT, ALTER code TYPE int USING code::int
SELECT column_name, column_default FROM information_schema.columns WHERE table_name = 'stamp' AND column_name IN ('at', 'later', 'n', 'yes', 'code') ORDER BY 1
CREATE TABLE stamps (first bigint DEFAULT nextval('stamps_id_seq'), id serial, ats timestamptz[] DEFAULT '{"2020-01-01 00:00"}', span interval DEFAULT '-1 2:03:04', pads char(3)[] DEFAULT '{ab}')
INSERT INTO stamps DEFAULT VALUES
SET TIME ZONE 'Asia/Tokyo'
SET IntervalStyle = sql_standard
INSERT INTO stamps DEFAULT VALUES
SET TIME ZONE 'UTC'
SET IntervalStyle = postgres
ALTER TABLE stamps ALTER pads TYPE text[]
INSERT INTO stamps DEFAULT VALUES
SELECT * FROM stamps ORDER BY id
