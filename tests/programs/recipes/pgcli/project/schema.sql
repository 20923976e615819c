CREATE TYPE mood AS ENUM ('low', 'high');
CREATE DOMAIN email AS text CHECK (VALUE LIKE '%@%');
CREATE TABLE customer (id serial PRIMARY KEY, address email UNIQUE, mood mood DEFAULT 'low');
COMMENT ON TABLE customer IS 'People who buy';
CREATE TABLE purchase (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, buyer int REFERENCES customer, total numeric CHECK (total > 0)
);
CREATE INDEX purchase_large ON purchase (buyer) WHERE total > 100;
CREATE TABLE visit (day date) PARTITION BY RANGE (day);
CREATE TABLE visit_2024 PARTITION OF visit FOR VALUES FROM ('2024-01-01') TO ('2025-01-01');
CREATE VIEW spending AS SELECT buyer, sum(total) FROM purchase GROUP BY buyer;
CREATE MATERIALIZED VIEW moods AS SELECT DISTINCT mood FROM customer;
CREATE FUNCTION with_tax(net numeric, rate numeric = 0.2) RETURNS numeric LANGUAGE sql AS 'SELECT net * (1 + rate)';
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER keep BEFORE DELETE ON purchase FOR EACH ROW EXECUTE FUNCTION keep();
GRANT SELECT ON customer TO PUBLIC;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC;
