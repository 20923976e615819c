-- Describes a database's schema and privileges in rows of aspect, object and text. See schema.rs.
-- It runs on PostgreSQL 12 and later and on the grid, with an empty search path. No text may contain an OID, or depend
-- on statistics, temporary objects or the distribution of a table.
WITH namespace AS (
    SELECT oid, nspname, nspowner, nspacl FROM pg_namespace
    WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'quorate_migrate')
), of_extension AS (
    SELECT classid, objid FROM pg_depend WHERE deptype = 'e'
), relation AS (
    SELECT c.oid, relkind, relowner, relacl, relrowsecurity, relforcerowsecurity, relreplident, reloptions,
        pg_get_expr(relpartbound, c.oid) AS bound,
        format('%s %I.%I', CASE relkind WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW' WHEN 'S' THEN 'SEQUENCE'
            WHEN 'c' THEN 'TYPE' ELSE 'TABLE' END, nspname, relname) AS label
    FROM pg_class c JOIN namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'f', 'v', 'm', 'S', 'c')
        AND c.oid NOT IN (SELECT objid FROM of_extension WHERE classid = 'pg_class'::regclass)
), attribute AS (
    SELECT label, relowner, attrelid, attnum, attname, atttypid, atttypmod, attnotnull, attidentity, attgenerated,
        attcollation, attacl, row_number() OVER (PARTITION BY attrelid ORDER BY attnum) AS ordinal
    FROM pg_attribute JOIN relation r ON r.oid = attrelid WHERE attnum > 0 AND NOT attisdropped AND relkind <> 'S'
), routine AS (
    SELECT p.oid, prokind, proowner, proacl, prosecdef, provolatile, proisstrict, prosrc,
        format('ROUTINE %s', p.oid::regprocedure) AS label
    FROM pg_proc p JOIN namespace n ON n.oid = pronamespace
    WHERE p.oid NOT IN (SELECT objid FROM of_extension WHERE classid = 'pg_proc'::regclass)
), user_type AS (
    SELECT t.oid, typtype, typowner, typacl, typbasetype, typtypmod, typnotnull, typdefault,
        format('TYPE %I.%I', nspname, typname) AS label
    FROM pg_type t JOIN namespace n ON n.oid = typnamespace
    WHERE (typtype IN ('d', 'e', 'r') OR typrelid IN (SELECT oid FROM relation WHERE relkind = 'c'))
        AND t.oid NOT IN (SELECT objid FROM of_extension WHERE classid = 'pg_type'::regclass)
), publication AS (
    SELECT oid, pubname, pubowner, format('PUBLICATION %I', pubname) AS label,
        concat_ws(' ', puballtables, pubinsert, pubupdate, pubdelete, pubtruncate) AS actions
    FROM pg_publication WHERE NOT starts_with(pubname, 'quorate_migrate_')
), user_cast AS (
    SELECT oid, castfunc, castcontext, castmethod,
        format('CAST (%s AS %s)', castsource::regtype, casttarget::regtype) AS label
    FROM pg_cast
    WHERE oid >= 16384
        AND oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_cast'::regclass AND deptype IN ('e', 'i'))
), configuration AS (
    SELECT c.oid, cfgowner, format('TEXT SEARCH CONFIGURATION %I.%I', nspname, cfgname) AS label
    FROM pg_ts_config c JOIN namespace n ON n.oid = cfgnamespace
), dictionary AS (
    SELECT d.oid, dictowner, tmplname, dictinitoption,
        format('TEXT SEARCH DICTIONARY %I.%I', nspname, dictname) AS label
    FROM pg_ts_dict d JOIN namespace n ON n.oid = dictnamespace JOIN pg_ts_template t ON t.oid = dicttemplate
    WHERE d.oid NOT IN (SELECT objid FROM of_extension WHERE classid = 'pg_ts_dict'::regclass)
), owned (label, owner, acl, kind) AS (
    SELECT 'the database', datdba, datacl, 'd' FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT format('SCHEMA %I', nspname), nspowner, nspacl, 'n' FROM namespace
    UNION ALL SELECT label, relowner, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END
        FROM relation WHERE relkind <> 'c'
    UNION ALL SELECT label, proowner, proacl, 'f' FROM routine
    UNION ALL SELECT label, typowner, typacl, 'T' FROM user_type
), acl (label, part, owner, items) AS (
    SELECT label, '', owner, coalesce(acl, acldefault(kind::"char", owner)) FROM owned
    UNION ALL SELECT label, attname::text, relowner, attacl FROM attribute WHERE cardinality(attacl) > 0
    UNION ALL SELECT 'the database', concat_ws(' ', pg_get_userbyid(defaclrole), nspname, defaclobjtype), defaclrole,
            defaclacl
        FROM pg_default_acl LEFT JOIN namespace n ON n.oid = defaclnamespace
        WHERE defaclnamespace = 0 OR n.oid IS NOT NULL
), table_index AS (
    SELECT indexrelid, indisunique, indisreplident, format('INDEX %s', indexrelid::regclass) AS label
    FROM pg_index JOIN relation r ON r.oid = indrelid WHERE indisvalid OR relkind = 'p'
), user_constraint AS (
    SELECT c.oid, contype, condeferrable, condeferred, format('CONSTRAINT %I of %s', conname, o.label) AS label
    FROM pg_constraint c
        JOIN (SELECT oid, label FROM relation UNION ALL SELECT oid, label FROM user_type) o
            ON o.oid = greatest(conrelid, contypid)
    WHERE contype NOT IN ('n', 't') AND conparentid = 0
), object_comment (label, text) AS (
    SELECT 'the database', shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT format('SCHEMA %I', nspname), obj_description(oid, 'pg_namespace') FROM namespace
    UNION ALL SELECT label, obj_description(oid, 'pg_class') FROM relation
    UNION ALL SELECT label, attname::text || ' ' || col_description(attrelid, attnum) FROM attribute
    UNION ALL SELECT label, obj_description(indexrelid, 'pg_class') FROM table_index
    UNION ALL SELECT label, obj_description(oid, 'pg_constraint') FROM user_constraint
    UNION ALL SELECT format('TRIGGER %I of %s', tgname, label), obj_description(t.oid, 'pg_trigger')
        FROM pg_trigger t JOIN relation r ON r.oid = tgrelid
    UNION ALL SELECT format('POLICY %I of %s', polname, label), obj_description(p.oid, 'pg_policy')
        FROM pg_policy p JOIN relation r ON r.oid = polrelid
    UNION ALL SELECT label, obj_description(oid, 'pg_proc') FROM routine
    UNION ALL SELECT label, obj_description(oid, 'pg_type') FROM user_type
    UNION ALL SELECT label, obj_description(oid, 'pg_cast') FROM user_cast
), object (label, exact, printed) AS (
    SELECT 'the database', '', ''
    UNION ALL SELECT format('SCHEMA %I', nspname), '', '' FROM namespace
    UNION ALL SELECT format('EXTENSION %I', extname), '', extnamespace::regnamespace::text FROM pg_extension
    UNION ALL SELECT label, concat_ws(' ', relkind, relrowsecurity, relforcerowsecurity),
            concat_ws(' ', bound, CASE relkind WHEN 'r' THEN relreplident::text
                WHEN 'p' THEN pg_get_partkeydef(oid) WHEN 'm' THEN pg_get_viewdef(oid)
                WHEN 'v' THEN pg_get_viewdef(oid) END)
        FROM relation
    UNION ALL SELECT label, concat_ws(' ', ordinal, attname, attnotnull, attidentity, attgenerated),
            concat_ws(' ', attname, format_type(atttypid, atttypmod), nullif(collname, 'default'),
                pg_get_expr(adbin, adrelid))
        FROM attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
            LEFT JOIN pg_collation c ON c.oid = attcollation
    UNION ALL SELECT label, inhparent::regclass::text, '' FROM pg_inherits JOIN relation r ON r.oid = inhrelid
    UNION ALL SELECT label, concat_ws(' ', seqtypid::regtype, seqstart, seqincrement, seqmin, seqmax, seqcycle),
            seqcache::text
        FROM pg_sequence JOIN relation r ON r.oid = seqrelid
    UNION ALL SELECT label, indisunique::text,
            concat_ws(' ', pg_get_indexdef(indexrelid), nullif(indisreplident, false))
        FROM table_index
    UNION ALL SELECT label, concat_ws(' ', contype, condeferrable, condeferred), pg_get_constraintdef(oid)
        FROM user_constraint
    UNION ALL SELECT format('TRIGGER %I of %s', tgname, label), tgenabled::text, pg_get_triggerdef(t.oid)
        FROM pg_trigger t JOIN relation r ON r.oid = tgrelid WHERE NOT tgisinternal
    UNION ALL SELECT format('POLICY %I of %s', polname, label),
            concat_ws(' ', polcmd, polpermissive,
                ARRAY(SELECT rolname FROM pg_roles WHERE oid = ANY (polroles) ORDER BY rolname::text COLLATE "C")),
            format('%s; %s', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
        FROM pg_policy JOIN relation r ON r.oid = polrelid
    UNION ALL SELECT format('RULE %I of %s', rulename, label), ev_enabled::text, ''
        FROM pg_rewrite JOIN relation r ON r.oid = ev_class WHERE rulename <> '_RETURN'
    UNION ALL SELECT label,
            concat_ws(' ', prokind, prosecdef,
                CASE WHEN prokind <> 'a' THEN concat(provolatile, proisstrict, prosrc) END),
            CASE WHEN prokind <> 'a' THEN pg_get_functiondef(oid) ELSE '' END
        FROM routine
    UNION ALL SELECT label, '', concat_ws(' ', aggtransfn, aggfinalfn, aggtranstype::regtype, agginitval)
        FROM pg_aggregate JOIN routine r ON r.oid = aggfnoid
    UNION ALL SELECT label,
            concat_ws(' ', typtype, typnotnull,
                ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)),
            concat_ws(' ', format_type(nullif(typbasetype, 0), typtypmod), typdefault)
        FROM user_type t
    UNION ALL SELECT format('OPERATOR %s', o.oid::regoperator), '', oprcode::text
        FROM pg_operator o JOIN namespace n ON n.oid = oprnamespace
        WHERE o.oid NOT IN (SELECT objid FROM of_extension WHERE classid = 'pg_operator'::regclass)
    UNION ALL SELECT format('COLLATION %I.%I', nspname, collname), collisdeterministic::text, ''
        FROM pg_collation JOIN namespace n ON n.oid = collnamespace
    UNION ALL SELECT label, concat_ws(' ', castcontext, castmethod),
            concat(nullif(castfunc, 0)::regprocedure)
        FROM user_cast
    UNION ALL SELECT label, '', '' FROM configuration
    UNION ALL SELECT label, concat_ws(' ', maptokentype, mapseqno, dictnamespace::regnamespace, dictname), ''
        FROM pg_ts_config_map JOIN configuration c ON c.oid = mapcfg JOIN pg_ts_dict d ON d.oid = mapdict
    UNION ALL SELECT label, tmplname::text, coalesce(dictinitoption, '') FROM dictionary
    UNION ALL SELECT format('EVENT TRIGGER %I', evtname), evtenabled::text, '' FROM pg_event_trigger
    UNION ALL SELECT label, actions, '' FROM publication
    UNION ALL SELECT label, format('%I.%I', schemaname, tablename),
            concat_ws(' ', tablename, to_jsonb(t) ->> 'attnames', to_jsonb(t) ->> 'rowfilter')
        FROM pg_publication_tables t JOIN publication USING (pubname) JOIN namespace ON nspname = schemaname
)
SELECT aspect, label, text
FROM object, LATERAL (VALUES ('definition', exact), ('printed definition', printed)) AS part (aspect, text)
UNION ALL SELECT 'comment', label, text FROM object_comment WHERE text IS NOT NULL
UNION ALL SELECT 'options', label, item FROM relation, unnest(reloptions) AS item WHERE relkind = 'v'
UNION ALL SELECT 'owning column', r.label, a.label || ' ' || attname::text
    FROM pg_depend JOIN relation r ON r.oid = objid JOIN attribute a ON attrelid = refobjid AND attnum = refobjsubid
    WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype = 'a' AND relkind = 'S'
UNION ALL SELECT 'owner', label, pg_get_userbyid(owner)::text FROM owned
UNION ALL SELECT 'owner', label, pg_get_userbyid(cfgowner)::text FROM configuration
UNION ALL SELECT 'owner', label, pg_get_userbyid(dictowner)::text FROM dictionary
UNION ALL SELECT CASE privilege_type WHEN 'MAINTAIN' THEN 'MAINTAIN privileges' ELSE 'privileges' END, label,
        format('%s %s %s %s', part, privilege_type, is_grantable,
            CASE grantee WHEN owner THEN '(owner)' WHEN 0 THEN '(public)' ELSE pg_get_userbyid(grantee) END)
    FROM acl, unnest(items) AS item, aclexplode(ARRAY[item])
