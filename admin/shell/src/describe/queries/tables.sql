SELECT n.nspname AS "Schema", c.relname AS "Name", t.primary_key AS "Primary key", t.distribution AS "Distribution"
    , pg_catalog.pg_get_userbyid(c.relowner) AS "Owner" -- +
    , pg_catalog.pg_size_pretty(pg_catalog.pg_table_size(c.oid)) AS "Size" -- +
    , pg_catalog.obj_description(c.oid, 'pg_class') AS "Description" -- +
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_catalog.quorate_tables t ON t.oid = c.oid
WHERE c.relkind IN ('r', 'p') AND {filter}
ORDER BY 1, 2
