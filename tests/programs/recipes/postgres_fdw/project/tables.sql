CREATE TABLE customers (id serial PRIMARY KEY, email text NOT NULL UNIQUE);
CREATE TABLE orders (id serial PRIMARY KEY, customer_id int NOT NULL REFERENCES customers, quantity int NOT NULL);
CREATE INDEX ON orders (customer_id);
INSERT INTO customers (email) SELECT 'c' || i || '@example.com' FROM generate_series(1, 250) AS g(i) ORDER BY i;
INSERT INTO orders (customer_id, quantity) SELECT 1 + i % 250, i FROM generate_series(1, 1000) AS g(i);
