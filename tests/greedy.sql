-- Statements that want more than an instance has, one a line, each behind the SQLSTATE that it ends with. `⟨N×text⟩` is that text N times;
-- `[way]` says how it is sent, if not as a simple query.
-- Values
53200 SELECT repeat('x', 1000000000)
53200 SELECT lpad('x', 250000000, 'ab')
53200 SELECT replace(repeat('x', 30000), 'x', repeat('y', 30000))
53200 SELECT regexp_replace(repeat('x', 30000), 'x', repeat('y', 30000), 'g')
53200 SELECT format('%900000000s', 'x')
53200 SELECT concat(⟨90×v, ⟩v) FROM (SELECT repeat('x', 10000000) AS v) s
53200 SELECT ARRAY[⟨900×repeat(g::text, 1000000), ⟩'x'] FROM generate_series(1, 1) g
53200 SELECT ARRAY[⟨900×v, ⟩v]::text FROM (SELECT repeat('x', 1000000) AS v) s
53200 SELECT array_to_string(ARRAY[⟨900×v, ⟩v], ',') FROM (SELECT repeat('x', 1000000) AS v) s
53200 SELECT string_to_array(repeat('x', 16000000), NULL)
53200 SELECT ('{' || repeat('x,', 15000000) || 'x}')::text[]
-- Results
53200 SELECT ⟨900×v, ⟩v FROM (SELECT repeat('x', 1000000) AS v) s
53200 [copy out] COPY (SELECT ⟨900×v, ⟩v FROM (SELECT repeat('x', 1000000) AS v) s) TO STDOUT
53200 INSERT INTO greedy SELECT g, repeat(v, 10000) FROM greedy, generate_series(1, 1000000) g
53200 INSERT INTO greedy SELECT g, repeat('x', 100000) FROM generate_series(1, 100000) g RETURNING v
-- Aggregates, window functions, subqueries and joins
53200 SELECT string_agg(repeat('x', 1000000), g::text) FROM generate_series(1, 3000) g
53200 SELECT array_agg(repeat(g::text, 100000) ORDER BY g) FROM generate_series(1, 30000) g
53200 SELECT count(DISTINCT repeat(g::text, 100000)) FROM generate_series(1, 30000) g
53200 SELECT max(length(s)) FROM (SELECT string_agg(repeat('x', 5000000), '') OVER (ORDER BY g) AS s FROM generate_series(1, 30000) g) w
53200 SELECT max(n) FROM (SELECT count(*) OVER (ORDER BY repeat(g::text, 10000)) AS n FROM generate_series(1, 300000) g) w
53200 SELECT ARRAY(SELECT repeat(g::text, 1000) FROM generate_series(1, 3000000) g)
53200 WITH RECURSIVE r(v) AS (SELECT 'x'::text UNION ALL SELECT v || v FROM r) SELECT max(length(v)) FROM r
53200 SELECT count(DISTINCT v || g) FROM (SELECT repeat('x', 5000000) AS v, 1 AS k) s JOIN generate_series(1, 100000) g ON k = sign(g)
-- Groupings and set operations
53200 SELECT count(*) FROM (SELECT repeat(g::text, 1000) FROM generate_series(1, 100000000000) g GROUP BY 1) s
53200 SELECT g % 100000, string_agg(repeat('x', 1000), '') FROM generate_series(1, 100000000000) g GROUP BY ROLLUP (1)
53200 SELECT count(*) FROM (SELECT DISTINCT repeat(g::text, 1000) FROM generate_series(1, 100000000000) g) s
53200 SELECT count(*) FROM (SELECT repeat(g::text, 1000) FROM generate_series(1, 100000000000) g UNION SELECT '') s
53200 SELECT count(*) FROM (SELECT repeat(g::text, 1000) FROM generate_series(1, 100000000000) g INTERSECT SELECT repeat(g::text, 1000) FROM generate_series(1, 100000000000) g) s
53200 SELECT count(*) FROM (SELECT repeat(g::text, 1000) FROM generate_series(1, 100000000000) g EXCEPT ALL SELECT repeat(g::text, 999) FROM generate_series(1, 100000000000) g) s
-- Other ways to send and to keep
54000 [line without end] COPY greedy FROM STDIN
53200 [long parameter] SELECT string_to_array($1, NULL)
53200 [prepared without end] SELECT ⟨1000×'a', ⟩'⟨1000000×x⟩'
53200 [portals without end] SELECT length($1::text)
53200 [cursors without end] SELECT $1::text || g FROM generate_series(1, 1000000000) g
57014 [slow reader] SELECT repeat('x', 100000) FROM generate_series(1, 100000000000)
-- Texts of statements
53200 SELECT 1 IN (⟨7000000×1,⟩1)
53200 INSERT INTO greedy VALUES ⟨1500000×(1+1,''),⟩(1,'')
53200 ⟨400000×SELECT 1;⟩
-- Disk
53100 SELECT repeat(md5(g::text), 30) FROM generate_series(1, 100000000000) g ORDER BY -g
-- Time
57014 SET statement_timeout = 300; SELECT count(*) FROM (SELECT generate_series(1, 10000000000)) s
57014 SET statement_timeout = 300; SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b WHERE a + b < 0
57014 SET statement_timeout = 300; SELECT g FROM generate_series(1, 1000) g WHERE md5(repeat('x', 10000000 + g)) = ''
