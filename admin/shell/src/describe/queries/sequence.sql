SELECT pg_catalog.format_type(s.seqtypid, NULL) AS "Type", s.seqstart AS "Start", s.seqmin AS "Minimum"
    , s.seqmax AS "Maximum", s.seqincrement AS "Increment", CASE WHEN s.seqcycle THEN 'yes' ELSE 'no' END AS "Cycles?"
    , s.seqcache AS "Cache"
FROM pg_catalog.pg_sequence s WHERE s.seqrelid = {oid};

SELECT NULL, CASE d.deptype WHEN 'i' THEN 'Sequence for identity column: ' ELSE 'Owned by: ' END
    || pg_catalog.format('%I.%I.%I', n.nspname, t.relname, a.attname)
FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_class t ON t.oid = d.refobjid
    JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
    JOIN pg_catalog.pg_attribute a ON a.attrelid = t.oid AND a.attnum = d.refobjsubid
WHERE d.objid = {oid} AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refclassid = d.classid
    AND d.deptype IN ('a', 'i');
