SELECT pg_catalog.concat(pg_catalog.format('CREATE OR REPLACE VIEW %I.%I', n.nspname, c.relname)
    , E'\n WITH (' || (SELECT pg_catalog.string_agg(o, ', ') FROM pg_catalog.unnest(c.reloptions) o
        WHERE o NOT LIKE 'check_option=%') || ')'
    , E' AS\n', pg_catalog.rtrim(pg_catalog.pg_get_viewdef(c.oid, true), ';')
    , CASE WHEN 'check_option=local' = ANY (c.reloptions) THEN E'\n WITH LOCAL CHECK OPTION'
        WHEN 'check_option=cascaded' = ANY (c.reloptions) THEN E'\n WITH CASCADED CHECK OPTION' END)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid = {oid} AND c.relkind = 'v'
