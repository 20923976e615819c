SELECT r.rolname AS "Role name"
    , pg_catalog.concat_ws(E'\n', NULLIF(pg_catalog.concat_ws(', '
            , CASE WHEN r.rolsuper THEN 'Superuser' END, CASE WHEN NOT r.rolinherit THEN 'No inheritance' END
            , CASE WHEN r.rolcreaterole THEN 'Create role' END, CASE WHEN r.rolcreatedb THEN 'Create DB' END
            , CASE WHEN NOT r.rolcanlogin THEN 'Cannot login' END, CASE WHEN r.rolreplication THEN 'Replication' END
            , CASE WHEN r.rolbypassrls THEN 'Bypass RLS' END), '')
        , CASE r.rolconnlimit WHEN -1 THEN NULL WHEN 0 THEN 'No connections' WHEN 1 THEN '1 connection'
            ELSE r.rolconnlimit || ' connections' END
        , 'Password valid until ' || r.rolvaliduntil) AS "Attributes"
    , ARRAY(SELECT g.rolname FROM pg_catalog.pg_auth_members m JOIN pg_catalog.pg_roles g ON g.oid = m.roleid
        WHERE m.member = r.oid ORDER BY 1) AS "Member of"
    , pg_catalog.shobj_description(r.oid, 'pg_authid') AS "Description" -- +
FROM pg_catalog.pg_roles r
WHERE {filter}
ORDER BY 1
