CREATE TABLE customer (id serial PRIMARY KEY, name varchar(40) NOT NULL UNIQUE)
CREATE TABLE purchase (id int PRIMARY KEY, buyer int REFERENCES customer ON DELETE CASCADE)
CREATE TABLE sample (n bigint, d numeric(9, 2), f float8, b bool, t text, y bytea, day date, at timestamp, u uuid)
CREATE VIEW names AS SELECT name FROM customer
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT n * 2'
help customer
