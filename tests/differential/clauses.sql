-- BETWEEN SYMMETRIC, GROUP BY DISTINCT, ROWS FROM, TABLESAMPLE, and functions that tools call
CREATE TABLE nums (n int PRIMARY KEY, t text)
INSERT INTO nums SELECT n, 'row ' || n FROM generate_series(1, 10) n
SELECT n FROM nums WHERE n BETWEEN SYMMETRIC 7 AND 3 ORDER BY n
SELECT n FROM nums WHERE n NOT BETWEEN SYMMETRIC 7 AND 3 ORDER BY n
SELECT 1 BETWEEN SYMMETRIC NULL AND 0, 1 BETWEEN ASYMMETRIC 2 AND 0, 1 NOT BETWEEN SYMMETRIC 5 AND NULL
SELECT 1 BETWEEN SYMMETRIC 2 AND 0 AND false
SELECT n % 2, n % 3, count(*) FROM nums GROUP BY DISTINCT ROLLUP (n % 2, n % 3), ROLLUP (n % 2) ORDER BY 1, 2, 3
SELECT n % 2, count(*) FROM nums GROUP BY ALL ROLLUP (n % 2), ROLLUP (n % 2) ORDER BY 1, 2
SELECT * FROM ROWS FROM (generate_series(1, 3), unnest(ARRAY['a', 'b'])) WITH ORDINALITY
SELECT * FROM ROWS FROM (generate_series(1, 2)) g
SELECT * FROM ROWS FROM (json_to_recordset('[{"a":1,"b":"x"}]') AS (a int, b text), generate_series(5, 6)) AS r (p, q, s)
SELECT * FROM ROWS FROM (unnest(ARRAY[1], ARRAY['a', 'b']), lower('X'), json_each('{"k":1}'))
SELECT n, r.* FROM nums, LATERAL ROWS FROM (generate_series(1, n), unnest(ARRAY[t])) r WHERE n < 3 ORDER BY 1, 2
SELECT * FROM ROWS FROM (generate_series(1, 2), generate_series(1, 2)) AS (a int, b int)
SELECT * FROM ROWS FROM (json_to_record('{"a":1}')) AS (a int)
SELECT * FROM ROWS FROM (json_to_record('{"a":1}'))
CREATE VIEW clauses AS SELECT r.a, count(*) FROM ROWS FROM (json_to_recordset('[{"a":1}]'::json) AS (a int), generate_series(5, 6)) r JOIN nums ON n BETWEEN SYMMETRIC 2 AND r.a GROUP BY DISTINCT ROLLUP (r.a), ROLLUP (r.a)
SELECT * FROM clauses ORDER BY 1, 2
SELECT pg_get_viewdef('clauses')
SELECT count(*) FROM nums TABLESAMPLE BERNOULLI (100)
SELECT count(*) FROM nums s TABLESAMPLE SYSTEM (0) REPEATABLE (1) JOIN nums USING (n)
SELECT count(*) FROM nums TABLESAMPLE SYSTEM (101)
SELECT count(*) FROM nums TABLESAMPLE SYSTEM (NULL)
SELECT count(*) FROM clauses TABLESAMPLE SYSTEM (1)
CREATE VIEW sampled AS SELECT n FROM nums TABLESAMPLE BERNOULLI (100) REPEATABLE (2)
SELECT count(*) FROM sampled
SELECT uuid_in(md5('a')::cstring), int4in('12'), int4out(5), boolout(true), textin(date_out('2020-01-02'))
CREATE TABLE tokens (id uuid DEFAULT uuid_in(md5('a')::cstring), n int)
INSERT INTO tokens (n) VALUES (1) RETURNING *
SELECT column_default FROM information_schema.columns WHERE table_name = 'tokens' AND column_name = 'id'
SELECT uuid_in(md5('a'))
CREATE TABLE bad (c cstring)
CREATE VIEW pg_mine AS SELECT 1 AS one
SELECT * FROM pg_mine
CHECKPOINT
CREATE INDEX nums_lower ON nums (lower(t))
ALTER INDEX nums_lower ALTER COLUMN 1 SET STATISTICS 100
ALTER INDEX nums_lower ALTER COLUMN 0 SET STATISTICS 100
CREATE FUNCTION dflt(a int, OUT o int, b text DEFAULT 'x') LANGUAGE sql AS 'SELECT 1'
SELECT n, pg_get_function_arg_default('dflt'::regproc, n) FROM generate_series(0, 4) n
SELECT max(age(relfrozenxid)) >= 0, max(mxid_age(relminmxid)) >= 0 FROM pg_class
SELECT age('2020-01-01', '2019-01-01'), age(NULL::timestamp)
SELECT pg_lsn(4294967297::numeric), pg_walfile_name('1/5000001')
-- A join that begins with a lateral relation
SELECT x.i, n.t FROM (SELECT ARRAY[1, 20] AS a) e, unnest(e.a) x (i) LEFT JOIN nums n ON n.n = x.i ORDER BY 1
SELECT * FROM nums a, LATERAL (SELECT a.n + 8 AS n) b LEFT JOIN nums c USING (n) JOIN nums d ON d.n + 8 = b.n AND d.n < 4, nums e WHERE e.n = a.n AND c.t IS NULL
SELECT count(*), count(c.n) FROM nums a, generate_series(1, a.n) g LEFT JOIN nums c ON c.n = g AND g > 8
