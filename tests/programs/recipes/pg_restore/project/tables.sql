CREATE TABLE customers (id serial PRIMARY KEY, email text NOT NULL UNIQUE);
CREATE TABLE products (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, price numeric(8, 2) CHECK (price > 0));
CREATE TABLE orders (
    id serial PRIMARY KEY,
    customer_id int NOT NULL REFERENCES customers,
    product_id bigint REFERENCES products ON DELETE CASCADE,
    quantity int DEFAULT 1
);
CREATE INDEX ON orders (customer_id);
CREATE INDEX ON orders (product_id, quantity DESC);
COMMENT ON TABLE orders IS 'One row per product';

INSERT INTO customers (email) SELECT 'c' || i || '@example.com' FROM generate_series(1, 100) i;
INSERT INTO products (price) SELECT i / 4.0 FROM generate_series(1, 50) i;
-- Enough rows for online index builds.
INSERT INTO orders (customer_id, product_id, quantity)
SELECT 1 + i % 100, 1 + i % 50, i % 7 FROM generate_series(1, 600) i;
