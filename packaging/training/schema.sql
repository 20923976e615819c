-- The tables of the training workload, once hashed and once at home. psql's variables give the schema and the clause.
CREATE SCHEMA :schema;
SET search_path = :schema;
CREATE TABLE shelves (id integer PRIMARY KEY, label text NOT NULL UNIQUE, loans bigint NOT NULL DEFAULT 0) :clause;
CREATE TABLE books (
    shelf integer REFERENCES shelves,
    id integer,
    title text NOT NULL,
    fee numeric(8, 2) NOT NULL CHECK (fee >= 0),
    details jsonb,
    PRIMARY KEY (shelf, id)
) :clause;
CREATE TABLE loans (
    id bigserial PRIMARY KEY,
    shelf integer NOT NULL REFERENCES shelves,
    book integer NOT NULL,
    reader integer NOT NULL,
    lent_at timestamptz NOT NULL DEFAULT now(),
    remark varchar(200)
) :clause;
INSERT INTO shelves SELECT n, 'shelf ' || n FROM generate_series(1, 100) n;
INSERT INTO books
SELECT shelf, n, md5((shelf * n)::text), n % 97 / 4.0, jsonb_build_object('pages', n, 'tags', jsonb_build_array(shelf))
FROM generate_series(1, 100) shelf, generate_series(1, 200) n;
CREATE INDEX ON books (title);
CREATE INDEX ON loans (reader, lent_at);
