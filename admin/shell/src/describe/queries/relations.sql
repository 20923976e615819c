SELECT n.nspname AS "Schema", c.relname AS "Name"
    , CASE c.relkind WHEN 'r' THEN 'table' WHEN 'p' THEN 'partitioned table' WHEN 'v' THEN 'view'
        WHEN 'm' THEN 'materialized view' WHEN 'S' THEN 'sequence' END AS "Type"
    , pg_catalog.pg_get_userbyid(c.relowner) AS "Owner"
    , pg_catalog.pg_size_pretty(pg_catalog.pg_table_size(c.oid)) AS "Size" -- +
    , pg_catalog.obj_description(c.oid, 'pg_class') AS "Description" -- +
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE {filter}
ORDER BY 1, 2
