SELECT n.nspname AS "Schema", t.typname AS "Name", pg_catalog.format_type(t.typbasetype, t.typtypmod) AS "Type"
    , (SELECT l.collname FROM pg_catalog.pg_collation l
        WHERE l.oid = t.typcollation AND l.oid <> base.typcollation) AS "Collation"
    , CASE WHEN t.typnotnull THEN 'not null' END AS "Nullable", t.typdefault AS "Default"
    , (SELECT pg_catalog.string_agg(pg_catalog.pg_get_constraintdef(k.oid, true), ' ' ORDER BY k.conname)
        FROM pg_catalog.pg_constraint k WHERE k.contypid = t.oid AND k.contype = 'c') AS "Check"
    , pg_catalog.array_to_string(t.typacl, E'\n') AS "Access privileges" -- +
    , pg_catalog.obj_description(t.oid, 'pg_type') AS "Description" -- +
FROM pg_catalog.pg_type t JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
    LEFT JOIN pg_catalog.pg_type base ON base.oid = t.typbasetype
WHERE t.typtype = 'd' AND {filter}
ORDER BY 1, 2
