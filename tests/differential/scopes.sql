-- Which clause may call aggregates, window functions and set-returning functions.
CREATE TABLE scoped (id integer PRIMARY KEY, v bigint)
INSERT INTO scoped VALUES (1, 10), (2, 20)
SELECT count(*) FROM scoped
SELECT rank() OVER () FROM scoped
SELECT generate_series(1, 1) FROM scoped
SELECT 1 FROM scoped ORDER BY count(*)
SELECT 1 FROM scoped ORDER BY rank() OVER ()
SELECT 1 FROM scoped ORDER BY generate_series(1, 1)
SELECT 1 FROM scoped WHERE count(*) > 0
SELECT 1 FROM scoped WHERE rank() OVER () > 0
SELECT 1 FROM scoped WHERE generate_series(1, 1) > 0
SELECT 1 FROM scoped a JOIN scoped b ON count(*) > 0
SELECT 1 FROM scoped a JOIN scoped b ON rank() OVER () > 0
SELECT 1 FROM scoped a JOIN scoped b ON generate_series(1, 1) > 0
SELECT 1 FROM scoped HAVING count(*) > 0
SELECT 1 FROM scoped HAVING rank() OVER () > 0
SELECT 1 FROM scoped HAVING generate_series(1, 1) > 0
SELECT 1 FROM scoped LIMIT count(*)
SELECT 1 FROM scoped LIMIT rank() OVER ()
SELECT 1 FROM scoped LIMIT generate_series(1, 1)
SELECT 1 UNION SELECT 2 OFFSET count(*)
SELECT 1 UNION SELECT 2 OFFSET rank() OVER ()
SELECT 1 UNION SELECT 2 OFFSET generate_series(1, 1)
SELECT * FROM generate_series(1, count(*)) AS g
SELECT * FROM generate_series(1, rank() OVER ()) AS g
SELECT * FROM generate_series(1, generate_series(1, 1)) AS g
SELECT sum(count(*)) FROM scoped
SELECT sum(rank() OVER ()) FROM scoped
SELECT sum(generate_series(1, 1)) FROM scoped
SELECT sum(count(*)) OVER () FROM scoped
SELECT sum(rank() OVER ()) OVER () FROM scoped
SELECT sum(generate_series(1, 1)) OVER () FROM scoped
UPDATE scoped SET v = count(*)
UPDATE scoped SET v = rank() OVER ()
UPDATE scoped SET v = generate_series(1, 1)
DELETE FROM scoped RETURNING count(*)
DELETE FROM scoped RETURNING rank() OVER ()
DELETE FROM scoped RETURNING generate_series(1, 1)
ALTER TABLE scoped ALTER v SET DEFAULT count(*)
ALTER TABLE scoped ALTER v SET DEFAULT rank() OVER ()
ALTER TABLE scoped ALTER v SET DEFAULT generate_series(1, 1)
SELECT 1 FROM scoped WHERE (SELECT count(*)) > 0
SELECT 1 FROM scoped WHERE (SELECT rank() OVER ()) > 0
SELECT 1 FROM scoped WHERE (SELECT generate_series(1, 1)) > 0

-- A clause is as it was behind what is nested in it.
SELECT (SELECT 1 WHERE true), max(v), rank() OVER (ORDER BY max(v)), generate_series(1, 2) FROM scoped
SELECT 1 FROM scoped WHERE (SELECT count(*)) > count(*)
SELECT a.id FROM scoped a, scoped b JOIN scoped c ON a.id = c.id
SELECT a.id FROM scoped a, scoped b JOIN scoped c USING (id) WHERE a.v = c.v
UPDATE scoped SET v = DEFAULT WHERE v = 10 RETURNING id, v
DROP TABLE scoped
