SELECT d.datname AS "Name"
    , pg_catalog.pg_get_userbyid(d.datdba) AS "Owner", d.datcollate AS "Collate", d.datctype AS "Ctype" -- +
    , pg_catalog.array_to_string(d.datacl, E'\n') AS "Access privileges" -- +
    , pg_catalog.shobj_description(d.oid, 'pg_database') AS "Description" -- +
FROM pg_catalog.pg_database d
WHERE {filter}
ORDER BY 1
