-- Positions in which an untyped constant or parameter gets its type from the context.
CREATE TABLE label (id int PRIMARY KEY, s text)
INSERT INTO label (SELECT 1, 'item/42')
INSERT INTO label SELECT 2, 'item/43' UNION ALL SELECT 3, 'item/44'
UPDATE label SET s = substr(s, 6) RETURNING s
SELECT substr('abcdef', 3), substr('abcdef', '3', 2), substr('ab3def', '3'), substr('abc'::bytea, 2)
SELECT substring('ab3def', 3), substring('ab3def' FROM 3 FOR 2), substring('abc' FOR 2)
SELECT substr('abc', 'b'::text)
SELECT substr('abc', 'b')
SELECT lag(1, 1, 2) OVER (), lead('1', 0, 2.5) OVER ()
WITH RECURSIVE r (n, m) AS (SELECT id, id FROM label UNION SELECT 7, NULL FROM r) SELECT * FROM r
PREPARE twice AS SELECT $1, $1 UNION SELECT id + 1, id FROM label WHERE id = $1
EXECUTE twice(2)
DROP TABLE label
CREATE TABLE label (s text) PARTITION BY LIST (substr(s, '2'))
CREATE TABLE label_b PARTITION OF label FOR VALUES IN ('b')
INSERT INTO label VALUES ('ab') RETURNING s
DROP TABLE label
