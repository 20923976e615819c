SELECT n.nspname AS "Schema", c.relname AS "Name"
    , CASE c.relkind WHEN 'I' THEN 'partitioned index' ELSE 'index' END AS "Type"
    , pg_catalog.pg_get_userbyid(c.relowner) AS "Owner", t.relname AS "Table"
    , (SELECT m.amname FROM pg_catalog.pg_am m WHERE m.oid = c.relam) AS "Access method" -- +
    , pg_catalog.pg_size_pretty(pg_catalog.pg_table_size(c.oid)) AS "Size" -- +
    , pg_catalog.obj_description(c.oid, 'pg_class') AS "Description" -- +
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_catalog.pg_index i ON i.indexrelid = c.oid JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
WHERE {filter}
ORDER BY 1, 2
