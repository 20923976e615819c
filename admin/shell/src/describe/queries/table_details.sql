SELECT NULL, 'Partition of: ' || h.inhparent::pg_catalog.regclass::text || ' '
    || pg_catalog.pg_get_expr(c.relpartbound, c.oid)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_inherits h ON h.inhrelid = {oid}
WHERE c.oid = {oid} AND c.relispartition;

SELECT NULL, 'Partition key: ' || pg_catalog.pg_get_partkeydef(c.oid)
FROM pg_catalog.pg_class c WHERE c.oid = {oid} AND c.relkind = 'p';

SELECT 'Indexes:', pg_catalog.concat('"', c.relname, '" '
    , CASE WHEN k.contype = 'x' THEN pg_catalog.pg_get_constraintdef(k.oid, true) ELSE pg_catalog.concat(
        CASE WHEN i.indisprimary THEN 'PRIMARY KEY, ' WHEN k.contype = 'u' THEN 'UNIQUE CONSTRAINT, '
            WHEN i.indisunique THEN 'UNIQUE, ' END
        , pg_catalog.substr(definition, pg_catalog.strpos(definition, ' USING ') + 7)
        , CASE WHEN k.condeferrable THEN ' DEFERRABLE' END, CASE WHEN k.condeferred THEN ' INITIALLY DEFERRED' END) END
    , CASE WHEN NOT i.indisvalid THEN ' INVALID' END, CASE WHEN i.indisreplident THEN ' REPLICA IDENTITY' END)
FROM (SELECT *, pg_catalog.pg_get_indexdef(indexrelid, 0, true) AS definition
        FROM pg_catalog.pg_index WHERE indrelid = {oid}) i
    JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
    LEFT JOIN pg_catalog.pg_constraint k ON k.conrelid = {oid} AND k.conindid = c.oid AND k.contype <> 'f'
ORDER BY NOT i.indisprimary, c.relname;

SELECT 'Check constraints:', '"' || k.conname || '" ' || pg_catalog.pg_get_constraintdef(k.oid, true)
FROM pg_catalog.pg_constraint k WHERE k.conrelid = {oid} AND k.contype = 'c' ORDER BY k.conname;

-- A partition has the foreign keys of the tables above it.
SELECT 'Foreign-key constraints:'
    , CASE WHEN k.conrelid = {oid} THEN '"'
        ELSE 'TABLE "' || k.conrelid::pg_catalog.regclass::text || '" CONSTRAINT "' END
    || k.conname || '" ' || pg_catalog.pg_get_constraintdef(k.oid, true)
FROM (SELECT {oid}::oid AS oid UNION SELECT relid::oid FROM pg_catalog.pg_partition_ancestors({oid}::oid)) t
    JOIN pg_catalog.pg_constraint k ON k.conrelid = t.oid
WHERE k.contype = 'f' AND k.conparentid = 0 ORDER BY k.conrelid <> {oid}, k.conname;

SELECT 'Referenced by:', 'TABLE "' || k.conrelid::pg_catalog.regclass::text || '" CONSTRAINT "' || k.conname || '" '
    || pg_catalog.pg_get_constraintdef(k.oid, true)
FROM (SELECT {oid}::oid AS oid UNION SELECT relid::oid FROM pg_catalog.pg_partition_ancestors({oid}::oid)) t
    JOIN pg_catalog.pg_constraint k ON k.confrelid = t.oid
WHERE k.contype = 'f' AND k.conparentid = 0 ORDER BY k.conname;

SELECT NULL, pg_catalog.concat('Policies'
    , CASE WHEN NOT c.relrowsecurity THEN ' (row security disabled)'
        WHEN c.relforcerowsecurity THEN ' (forced row security enabled)'
        WHEN p.count = 0 THEN ' (row security enabled)' END
    , CASE WHEN p.count = 0 THEN ': (none)' ELSE ':' END)
FROM pg_catalog.pg_class c, (SELECT pg_catalog.count(*) AS count FROM pg_catalog.pg_policy WHERE polrelid = {oid}) p
WHERE c.oid = {oid} AND (c.relrowsecurity OR p.count > 0);

SELECT NULL, pg_catalog.concat('    POLICY "', p.polname, '"', CASE WHEN NOT p.polpermissive THEN ' AS RESTRICTIVE' END
    , ' FOR ' || CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
        WHEN 'd' THEN 'DELETE' END
    , E'\n      TO ' || (SELECT pg_catalog.string_agg(r.rolname, ',' ORDER BY r.rolname)
        FROM pg_catalog.pg_roles r WHERE r.oid = ANY (p.polroles))
    , E'\n      USING (' || pg_catalog.pg_get_expr(p.polqual, p.polrelid) || ')'
    , E'\n      WITH CHECK (' || pg_catalog.pg_get_expr(p.polwithcheck, p.polrelid) || ')')
FROM pg_catalog.pg_policy p WHERE p.polrelid = {oid} ORDER BY p.polname;

SELECT 'Publications:', '"' || p.pubname || '"'
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_catalog.pg_publication_tables p ON p.schemaname = n.nspname AND p.tablename = c.relname
WHERE c.oid = {oid} ORDER BY 2;

SELECT NULL, E'View definition:\n' || pg_catalog.pg_get_viewdef(c.oid, true) -- +
FROM pg_catalog.pg_class c WHERE c.oid = {oid} AND c.relkind IN ('v', 'm'); -- +

SELECT CASE t.tgenabled WHEN 'D' THEN 'Disabled user triggers:' WHEN 'A' THEN 'Triggers firing always:'
        WHEN 'R' THEN 'Triggers firing on replica only:' ELSE 'Triggers:' END
    , pg_catalog.regexp_replace(pg_catalog.pg_get_triggerdef(t.oid, true), '^CREATE (CONSTRAINT )?TRIGGER ', '')
FROM pg_catalog.pg_trigger t WHERE t.tgrelid = {oid} AND NOT t.tgisinternal
ORDER BY pg_catalog.strpos('ODAR', t.tgenabled::text), t.tgname;

SELECT NULL, 'Inherits: ' || pg_catalog.string_agg(h.inhparent::pg_catalog.regclass::text, E',\n          '
    ORDER BY h.inhseqno)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_inherits h ON h.inhrelid = {oid}
WHERE c.oid = {oid} AND NOT c.relispartition;

SELECT NULL, CASE WHEN h.count > 0 THEN
        'Number of ' || CASE c.relkind WHEN 'p' THEN 'partitions: ' ELSE 'child tables: ' END || h.count
        || E' (Use \\d+ to list them.)' WHEN c.relkind = 'p' THEN 'Number of partitions: 0' END
FROM pg_catalog.pg_class c, (SELECT pg_catalog.count(*) AS count FROM pg_catalog.pg_inherits WHERE inhparent = {oid}) h
WHERE c.oid = {oid}
    AND h.count = 0 -- +
;
SELECT CASE WHEN c.relispartition THEN 'Partitions:' ELSE 'Child tables:' END -- +
    , pg_catalog.concat(c.oid::pg_catalog.regclass::text, ' ' || pg_catalog.pg_get_expr(c.relpartbound, c.oid) -- +
        , CASE WHEN c.relkind = 'p' THEN ', PARTITIONED' END) -- +
FROM pg_catalog.pg_inherits h JOIN pg_catalog.pg_class c ON c.oid = h.inhrelid -- +
WHERE h.inhparent = {oid} ORDER BY pg_catalog.pg_get_expr(c.relpartbound, c.oid) = 'DEFAULT', 2; -- +

SELECT NULL, 'Replica Identity: ' || CASE c.relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' END -- +
FROM pg_catalog.pg_class c WHERE c.oid = {oid} AND c.relkind = 'r'; -- +
SELECT NULL, 'Options: ' || pg_catalog.array_to_string(c.reloptions, ', ') -- +
FROM pg_catalog.pg_class c WHERE c.oid = {oid}; -- +

SELECT NULL, pg_catalog.concat('Primary key: (' || t.primary_key || E')\n', 'Distribution: ', t.distribution)
FROM pg_catalog.quorate_tables t WHERE t.oid = {oid};
