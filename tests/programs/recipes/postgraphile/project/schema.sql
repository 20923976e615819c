CREATE SCHEMA shop;
CREATE TYPE shop.state AS ENUM ('draft', 'sold');
CREATE TABLE shop.author (id serial PRIMARY KEY, name text NOT NULL UNIQUE);
COMMENT ON TABLE shop.author IS 'Writes books';
CREATE TABLE shop.book (
    id serial PRIMARY KEY, author_id int NOT NULL REFERENCES shop.author, title text NOT NULL,
    state shop.state DEFAULT 'draft', tags text[], printed date, loan interval DEFAULT '14 days'
);
CREATE INDEX ON shop.book (author_id);
CREATE FUNCTION shop.author_shout(a shop.author) RETURNS text STABLE LANGUAGE sql AS 'SELECT upper(a.name)';
CREATE FUNCTION shop.search(part text) RETURNS SETOF shop.book STABLE LANGUAGE sql
    AS 'SELECT * FROM shop.book WHERE strpos(title, part) > 0';
INSERT INTO shop.author (name) VALUES ('Jane');
INSERT INTO shop.book (author_id, title, tags, printed)
    VALUES (1, 'Persuasion', NULL, '1817-12-20'), (1, 'Emma', '{novel}', NULL);
