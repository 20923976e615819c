-- Rows that keep their keys, get equal ones that are written otherwise, or move; found by keys, by scans and by queries.
CREATE TABLE moving (gone text, a numeric, b interval, c float8, d char(3), v integer NOT NULL, w text, PRIMARY KEY (a, b, c, d))
INSERT INTO moving SELECT 'x', i, '1 day', 0, 'k', i, 'w' || i FROM generate_series(1, 1200) AS g(i)
ALTER TABLE moving DROP gone
UPDATE moving SET a = 1.00, b = '24 hours', c = '-0', d = 'k ' WHERE w = 'w1' AND v = 1 RETURNING *
SELECT * FROM moving WHERE a = 1.00 AND b = '24 hours' AND c = '-0' AND d = 'k '
-- shape: the detail shows an equal value
INSERT INTO moving VALUES (1.00, '24 hours', '-0', 'k ', 0)
UPDATE moving SET a = CASE WHEN v % 4 = 0 THEN a ELSE a + 5000 END
SELECT count(*), sum(a), sum(v) FROM moving
-- Onto a row that stays, and onto another one that moves, far from it.
-- shape: the detail shows an equal value
UPDATE moving SET a = CASE WHEN v = 1 THEN 4 ELSE a END
-- shape: the detail shows an equal value
UPDATE moving SET a = -(v % 1199)
UPDATE moving SET a = NULL WHERE v = 2
UPDATE moving SET v = NULL WHERE v = 2
UPDATE moving SET a = o.a FROM (VALUES (4, 4), (8, -8)) AS o (v, a) WHERE o.v = moving.v RETURNING o.v, moving.a, w
DELETE FROM moving WHERE w LIKE 'w11%' AND v % 2 = 0 AND a > 100
DELETE FROM moving WHERE w = 'w7' RETURNING *
DELETE FROM moving USING (VALUES (3), (3), (5)) AS o (v) WHERE o.v = moving.v
DELETE FROM moving USING (VALUES (9, 'nine')) AS o (v, name) WHERE o.v = moving.v RETURNING name, w
SELECT count(*), sum(a), sum(v) FROM moving
DELETE FROM moving
SELECT count(*) FROM moving
DROP TABLE moving
