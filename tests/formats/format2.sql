-- Indexes, constraints, sequences, generated columns and privileges, which came with format 2.
CREATE TABLE customer (
    id serial PRIMARY KEY, email text UNIQUE, country char(2) REFERENCES country, age integer CHECK (age >= 0),
    months integer GENERATED ALWAYS AS (age * 12) STORED
);
CREATE TABLE purchase (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer integer NOT NULL REFERENCES customer ON DELETE CASCADE,
    total numeric(10, 2), note text
);
CREATE UNIQUE INDEX customer_lower_email ON customer (lower(email));
CREATE INDEX purchase_total ON purchase (total DESC NULLS LAST) INCLUDE (note);
CREATE INDEX purchase_noted ON purchase (customer) WHERE note IS NOT NULL;
INSERT INTO customer (email, country, age)
SELECT CASE WHEN i < 9 THEN 'User' || i || '@example.com' END, CASE WHEN i % 2 = 0 THEN 'de' ELSE 'jp' END, 20 + i
FROM generate_series(1, 10) AS g(i);
INSERT INTO purchase (customer, total, note)
SELECT i % 10 + 1, i * 2.5, CASE WHEN i % 3 = 0 THEN 'gift' END FROM generate_series(1, 20) AS g(i);
CREATE INDEX account_balance ON account (balance);
CREATE SEQUENCE ticket START 1000 INCREMENT 10;
SELECT nextval('ticket');
GRANT SELECT ON customer TO PUBLIC;
ANALYZE;
