SELECT r.rolname AS "Role", d.datname AS "Database", pg_catalog.array_to_string(s.setconfig, E'\n') AS "Settings"
FROM pg_catalog.pg_db_role_setting s LEFT JOIN pg_catalog.pg_roles r ON r.oid = s.setrole
    LEFT JOIN pg_catalog.pg_database d ON d.oid = s.setdatabase
WHERE {filter}
ORDER BY 1, 2
