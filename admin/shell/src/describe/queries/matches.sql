SELECT c.oid, c.relkind
    , CASE c.relkind WHEN 'p' THEN 'Partitioned table' WHEN 'v' THEN 'View' WHEN 'm' THEN 'Materialized view'
        WHEN 'i' THEN 'Index' WHEN 'I' THEN 'Partitioned index' WHEN 'S' THEN 'Sequence' WHEN 'c' THEN 'Composite type'
        ELSE CASE c.relpersistence WHEN 'u' THEN 'Unlogged table' ELSE 'Table' END END
        || ' "' || n.nspname || '.' || c.relname || '"'
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE {filter}
ORDER BY n.nspname, c.relname
