ALTER TYPE mood ADD VALUE 'glad';
ALTER TABLE customer ALTER name TYPE varchar(120), DROP tags;
ALTER TABLE sale ADD discount int NOT NULL DEFAULT 0 CHECK (discount < 100);
CREATE TABLE line (sale int REFERENCES sale, n int, quantity int NOT NULL, PRIMARY KEY (sale, n));
CREATE INDEX line_quantity ON line (quantity DESC);
DROP INDEX sale_customer;
CREATE OR REPLACE VIEW big_sale AS SELECT id, amount, discount FROM sale WHERE amount > 200;
CREATE FUNCTION total(who bigint) RETURNS numeric LANGUAGE sql STABLE
    AS 'SELECT sum(amount) FROM sale WHERE customer = who';
