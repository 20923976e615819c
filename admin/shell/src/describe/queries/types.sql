SELECT n.nspname AS "Schema", pg_catalog.format_type(t.oid, NULL) AS "Name"
    , (SELECT pg_catalog.string_agg(e.enumlabel, E'\n' ORDER BY e.enumsortorder) -- +
        FROM pg_catalog.pg_enum e WHERE e.enumtypid = t.oid) AS "Elements" -- +
    , pg_catalog.pg_get_userbyid(t.typowner) AS "Owner" -- +
    , pg_catalog.array_to_string(t.typacl, E'\n') AS "Access privileges" -- +
    , pg_catalog.obj_description(t.oid, 'pg_type') AS "Description"
FROM pg_catalog.pg_type t JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
    LEFT JOIN pg_catalog.pg_class c ON c.oid = t.typrelid
    LEFT JOIN pg_catalog.pg_type element ON element.typarray = t.oid
WHERE (t.typrelid = 0 OR c.relkind = 'c') AND element.oid IS NULL AND {filter}
ORDER BY 1, 2
