-- Constants that are too wide to be literals of a plan.
CREATE TABLE w (id integer PRIMARY KEY, g integer, v text)
INSERT INTO w VALUES (1, 1, 'a'), (2, 1, 'z'), (3, 2, NULL), (4, 2, repeat('m', 70000))
SELECT count(*) FROM w GROUP BY ROLLUP (repeat('m', 70000), g) ORDER BY 1
SELECT left(repeat('m', 70000), 2), count(*) FROM w GROUP BY repeat('m', 70000)
SELECT sum(id) OVER (PARTITION BY repeat('m', 70000) ORDER BY repeat('m', 70000), id) FROM w ORDER BY 1
SELECT left(lag(v, 1, repeat('m', 70000)) OVER (ORDER BY id), 2) FROM w ORDER BY id
SELECT a.id, b.id FROM w a JOIN w b USING (g) WHERE a.v || b.v < repeat('m', 70000) AND b.v NOT IN (repeat('m', 70000), 'a') ORDER BY 1, 2
SELECT id, left(c, 2) FROM w LEFT JOIN (SELECT id, repeat('m', 70000) AS c FROM w WHERE g = 1) x USING (id) ORDER BY 1
SELECT left((SELECT max(repeat('m', 70000)) FROM w b WHERE b.g = a.id), 2) FROM w a ORDER BY id
SELECT left((SELECT repeat('m', 70000) FROM w b WHERE b.id = a.id + 1), 2) FROM w a ORDER BY id
SELECT left((SELECT repeat('m', 70000) FROM w b WHERE b.g = a.id HAVING count(*) < 2), 2) FROM w a ORDER BY id
SELECT left((SELECT repeat('m', 70000) FROM (SELECT count(*) FROM w b WHERE b.g = a.id) c), 2) FROM w a ORDER BY id
SELECT id FROM w a WHERE repeat('m', 70000) IN (SELECT repeat('m', 70000) FROM w b WHERE b.g = a.id) ORDER BY 1
SELECT id FROM w a WHERE repeat('m', 70000) NOT IN (SELECT v FROM w b WHERE b.g = 1) ORDER BY 1
SELECT id, repeat('m', 70000) IN (SELECT v FROM w b WHERE b.g = a.id) FROM w a ORDER BY 1
SELECT count(*) FROM (SELECT repeat('m', 70000) FROM w UNION SELECT v FROM w UNION VALUES (repeat('m', 70000)), ('q')) x
SELECT count(*) FROM w JOIN (VALUES (repeat('m', 70000)), ('a')) x (c) ON c >= v
SELECT count(DISTINCT repeat('m', 70000)), left(string_agg(a.v, repeat('m', 70000) ORDER BY a.id), 3) FROM w a JOIN w b USING (id)
SELECT DISTINCT ON (repeat('m', 70000)) id FROM w ORDER BY repeat('m', 70000), id
SELECT count(*) FROM w, unnest(ARRAY[repeat('m', 70000), 'a']) u WHERE u >= v
SELECT count(*) FROM (SELECT DISTINCT repeat('m', 70000) FROM w a, w b) x
WITH RECURSIVE r (n, c) AS (SELECT 1, repeat('m', 70000) UNION SELECT n + 1, repeat('m', 70000) FROM r WHERE n < 3) SELECT count(*) FROM r
