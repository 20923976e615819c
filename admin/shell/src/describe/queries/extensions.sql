SELECT e.extname AS "Name", e.extversion AS "Version", n.nspname AS "Schema"
    , pg_catalog.pg_get_userbyid(e.extowner) AS "Owner" -- +
    , pg_catalog.obj_description(e.oid, 'pg_extension') AS "Description"
FROM pg_catalog.pg_extension e LEFT JOIN pg_catalog.pg_namespace n ON n.oid = e.extnamespace
WHERE {filter}
ORDER BY 1
