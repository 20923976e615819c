CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE DOMAIN email AS text CHECK (VALUE ~ '@');
CREATE TABLE customer (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    name varchar(80) NOT NULL,
    mail email UNIQUE,
    mood mood DEFAULT 'ok',
    tags text[]
);
CREATE TABLE sale (
    id serial PRIMARY KEY,
    customer bigint NOT NULL REFERENCES customer ON DELETE CASCADE,
    amount numeric(12, 2) CHECK (amount > 0)
);
CREATE INDEX sale_customer ON sale (customer) WHERE amount > 10;
CREATE VIEW big_sale AS SELECT id, amount FROM sale WHERE amount > 100;
INSERT INTO customer (name) VALUES ('Ann');
INSERT INTO sale (customer, amount) SELECT 1, n FROM generate_series(1, 300) n;
