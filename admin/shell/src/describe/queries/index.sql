SELECT a.attname AS "Column", pg_catalog.format_type(a.atttypid, a.atttypmod) AS "Type"
    , CASE WHEN a.attnum <= i.indnkeyatts THEN 'yes' ELSE 'no' END AS "Key?"
    , pg_catalog.pg_get_indexdef(a.attrelid, a.attnum, true) AS "Definition"
FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_index i ON i.indexrelid = {oid}
WHERE a.attrelid = {oid} AND a.attnum > 0
ORDER BY a.attnum;

SELECT NULL, 'Partition of: ' || h.inhparent::pg_catalog.regclass::text || ' '
FROM pg_catalog.pg_inherits h WHERE h.inhrelid = {oid};

SELECT NULL, pg_catalog.concat(
    CASE WHEN i.indisprimary THEN 'primary key, ' WHEN i.indnullsnotdistinct THEN 'unique nulls not distinct, '
        WHEN i.indisunique THEN 'unique, ' END
    , m.amname, ', for table "', n.nspname, '.', t.relname, '"'
    , ', predicate (' || pg_catalog.pg_get_expr(i.indpred, i.indrelid, true) || ')'
    , CASE WHEN NOT i.indisvalid THEN ', invalid' END
    , CASE WHEN k.condeferrable THEN ', deferrable' END, CASE WHEN k.condeferred THEN ', initially deferred' END
    , CASE WHEN i.indisreplident THEN ', replica identity' END)
FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
    JOIN pg_catalog.pg_am m ON m.oid = c.relam
    JOIN pg_catalog.pg_class t ON t.oid = i.indrelid JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
    LEFT JOIN pg_catalog.pg_constraint k ON k.conrelid = t.oid AND k.conindid = c.oid AND k.contype <> 'f'
WHERE i.indexrelid = {oid};

SELECT NULL, 'Number of partitions: ' || NULLIF(pg_catalog.count(*), 0) || E' (Use \\d+ to list them.)'
FROM pg_catalog.pg_inherits WHERE inhparent = {oid}
    AND false -- +
;
SELECT 'Partitions:', h.inhrelid::pg_catalog.regclass::text -- +
FROM pg_catalog.pg_inherits h WHERE h.inhparent = {oid} ORDER BY 2; -- +
