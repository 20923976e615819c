-- A hand-written migration; it's full of things that a splitter can get wrong.
\set ON_ERROR_STOP on
CREATE TABLE :"table" (id int PRIMARY KEY, note text); /* a; /* nested; */ comment */
INSERT INTO :"table" VALUES (1, :'note'), (2, E'it\'s; two\nlines'), (3, $x$:note; \q$x$), (4, NULL), (5, '');
CREATE FUNCTION size(n int) RETURNS text LANGUAGE sql
BEGIN ATOMIC
    SELECT 1;
    SELECT CASE WHEN n > 2 THEN 'big;' ELSE 'small' END;
END;
SELECT id, size(id), note FROM :"table" ORDER BY id;
\echo :ROW_COUNT :ERROR :SQLSTATE :{?note} :{?nothing} :nothing :'note' :"table" 'a''b\tc' "d e" `echo from a program`

SELECT count(*) AS rows, NULL AS gone, count(*) > 3 AS many FROM :"table" \gset t_
\if :t_many
    \echo many: :t_rows :{?t_gone}
    \if false
        SELECT nonsense; \echo `touch skipped`
    \elif yes
        SELECT 'inner' AS branch;
    \else
        \echo never
    \endif
\else
    SELECT 1 / 0;
\endif
SELECT 1 AS one
\if false
    , (2 AS two
\else
    , 3 AS three
\endif
;
\set columns 'id, ' 'id::text AS again' \\ SELECT :columns, (ARRAY[1, 2, 3])[2:3] FROM :"table" WHERE id = 1 \; SELECT 2;
SELECT format('CREATE TABLE copy_%s (LIKE %I)', n, :'table'), NULL FROM generate_series(1, 3) n ORDER BY n \gexec
\ir parts/included.sql
\echo -n :included
\echo

\copy (SELECT * FROM "odd table" ORDER BY id) to 'rows.csv' with (format csv, header)
\copy copy_1 from rows.csv csv header
\copy (SELECT * FROM copy_1 ORDER BY id) to program 'gzip -n > rows.gz'
\copy copy_2 from program 'gzip -dc rows.gz'
\copy copy_3 from stdin
7	:note
\.
\copy (SELECT * FROM copy_2 UNION ALL TABLE copy_3 ORDER BY id) to stdout
\copy (SELECT * FROM copy_1 ORDER BY id) to 'rows.bin' binary
\copy copy_3 from 'rows.bin' binary

\o redirected.txt
\qecho the rows:
UPDATE copy_3 SET note = 'x' WHERE id = 7 RETURNING *;
\o
SELECT * FROM copy_1 ORDER BY id \g (format=csv csv_fieldsep=;) once.csv
\g | tr a-z A-Z > upper.txt

\set ON_ERROR_STOP off
\set ON_ERROR_ROLLBACK on
\set AUTOCOMMIT off
DELETE FROM copy_1 WHERE id = 1;
SELECT 1 / 0;
\echo :ERROR :LAST_ERROR_SQLSTATE :LAST_ERROR_MESSAGE
SELECT count(*) FROM copy_1;
ROLLBACK;
\set AUTOCOMMIT on
\set ON_ERROR_STOP on
SELECT count(*) FROM copy_1;
DROP FUNCTION size; DROP TABLE :"table", copy_1, copy_2, copy_3
