SELECT n.nspname AS "Schema", c.relname AS "Name"
    , CASE c.relkind WHEN 'r' THEN 'table' WHEN 'p' THEN 'partitioned table' WHEN 'v' THEN 'view'
        WHEN 'm' THEN 'materialized view' WHEN 'S' THEN 'sequence' END AS "Type"
    , pg_catalog.array_to_string(c.relacl, E'\n') AS "Access privileges"
    , (SELECT pg_catalog.string_agg(a.attname || E':\n  ' || pg_catalog.array_to_string(a.attacl, E'\n  '), E'\n'
            ORDER BY a.attnum)
        FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attisdropped) AS "Column privileges"
    , (SELECT pg_catalog.string_agg(pg_catalog.concat(p.polname
            , CASE WHEN NOT p.polpermissive THEN ' (RESTRICTIVE)' END
            , ' (' || NULLIF(p.polcmd::text, '*') || ')', ':'
            , E'\n  (u): ' || pg_catalog.pg_get_expr(p.polqual, p.polrelid)
            , E'\n  (c): ' || pg_catalog.pg_get_expr(p.polwithcheck, p.polrelid)
            , E'\n  to: ' || (SELECT pg_catalog.string_agg(r.rolname, ', ' ORDER BY r.rolname)
                FROM pg_catalog.pg_roles r WHERE r.oid = ANY (p.polroles))), E'\n' ORDER BY p.polname)
        FROM pg_catalog.pg_policy p WHERE p.polrelid = c.oid) AS "Policies"
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S') AND {filter}
ORDER BY 1, 2
