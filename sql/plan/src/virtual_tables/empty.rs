//! Tables about what does not exist here: partitions, rules and so on. They have columns and never a row.
//!
//! So do those that count what indexes and blocks were used for, which is not counted, and those of comments.

use super::Definition;

const fn empty(schema: &'static str, name: &'static str, oid: u32, columns: &'static str) -> Definition {
    Definition { schema, name, oid, columns, rows: None }
}

const fn catalog(name: &'static str, oid: u32, columns: &'static str) -> Definition {
    empty("pg_catalog", name, oid, columns)
}

const fn standard(name: &'static str, oid: u32, columns: &'static str) -> Definition {
    empty("information_schema", name, oid, columns)
}

pub(super) static TABLES: &[Definition] = &[
    catalog("pg_db_role_setting", 2964, "setdatabase oid, setrole oid, setconfig text[]"),
    catalog(
        "pg_event_trigger",
        3466,
        "oid oid, evtname name, evtevent name, evtowner oid, evtfoid oid, evtenabled char, evttags text[]",
    ),
    catalog(
        "pg_foreign_data_wrapper",
        2328,
        "oid oid, fdwname name, fdwowner oid, fdwhandler oid, fdwvalidator oid, fdwacl text[], fdwoptions text[]",
    ),
    catalog(
        "pg_foreign_server",
        1417,
        "oid oid, srvname name, srvowner oid, srvfdw oid, srvtype text, srvversion text, srvacl text[], \
         srvoptions text[]",
    ),
    catalog("pg_foreign_table", 3118, "ftrelid oid, ftserver oid, ftoptions text[]"),
    catalog("pg_group", 12010, "groname name, grosysid oid, grolist oid[]"),
    catalog("pg_init_privs", 3394, "objoid oid, classoid oid, objsubid int4, privtype char, initprivs text[]"),
    catalog("pg_largeobject_metadata", 2995, "oid oid, lomowner oid, lomacl text[]"),
    catalog("pg_prepared_xacts", 12090, "transaction oid, gid text, prepared timestamptz, owner name, database name"),
    catalog(
        "pg_publication",
        6104,
        "oid oid, pubname name, pubowner oid, puballtables bool, pubinsert bool, pubupdate bool, pubdelete bool, \
         pubtruncate bool, pubviaroot bool",
    ),
    catalog("pg_publication_namespace", 6237, "oid oid, pnpubid oid, pnnspid oid"),
    catalog("pg_publication_rel", 6106, "oid oid, prpubid oid, prrelid oid, prqual text, prattrs int2[]"),
    catalog(
        "pg_publication_tables",
        12068,
        "pubname name, schemaname name, tablename name, attnames name[], rowfilter text",
    ),
    catalog(
        "pg_replication_slots",
        12257,
        "slot_name name, plugin name, slot_type text, datoid oid, database name, temporary bool, active bool, \
         active_pid int4, xmin oid, catalog_xmin oid, restart_lsn text, confirmed_flush_lsn text, wal_status text, \
         safe_wal_size int8, two_phase bool",
    ),
    catalog("pg_rules", 12023, "schemaname name, tablename name, rulename name, definition text"),
    catalog(
        "pg_seclabels",
        12099,
        "objoid oid, classoid oid, objsubid int4, objtype text, objnamespace oid, objname text, provider text, \
         label text",
    ),
    catalog("pg_shdescription", 2396, "objoid oid, classoid oid, description text"),
    catalog(
        "pg_stat_user_indexes",
        12192,
        "relid oid, indexrelid oid, schemaname name, relname name, indexrelname name, idx_scan int8, \
         idx_tup_read int8, idx_tup_fetch int8",
    ),
    catalog(
        "pg_statio_user_tables",
        12179,
        "relid oid, schemaname name, relname name, heap_blks_read int8, heap_blks_hit int8, idx_blks_read int8, \
         idx_blks_hit int8, toast_blks_read int8, toast_blks_hit int8, tidx_blks_read int8, tidx_blks_hit int8",
    ),
    catalog(
        "pg_statistic_ext",
        3381,
        "oid oid, stxrelid oid, stxname name, stxnamespace oid, stxowner oid, stxstattarget int4, stxkeys int2[], \
         stxkind char[], stxexprs text",
    ),
    catalog(
        "pg_subscription",
        6100,
        "oid oid, subdbid oid, subskiplsn text, subname name, subowner oid, subenabled bool, subbinary bool, \
         substream bool, subtwophasestate char, subdisableonerr bool, subconninfo text, subslotname name, \
         subsynccommit text, subpublications text[]",
    ),
    catalog("pg_user_mapping", 1418, "oid oid, umuser oid, umserver oid, umoptions text[]"),
    standard(
        "element_types",
        13013,
        "object_catalog name, object_schema name, object_name name, object_type varchar, \
         collection_type_identifier name, data_type varchar, character_maximum_length int4, \
         character_octet_length int4, character_set_catalog name, character_set_schema name, \
         character_set_name name, collation_catalog name, collation_schema name, collation_name name, \
         numeric_precision int4, numeric_precision_radix int4, numeric_scale int4, datetime_precision int4, \
         interval_type varchar, interval_precision int4, domain_default varchar, udt_catalog name, udt_schema name, \
         udt_name name, scope_catalog name, scope_schema name, scope_name name, maximum_cardinality int4, \
         dtd_identifier name",
    ),
    standard(
        "user_defined_types",
        13017,
        "user_defined_type_catalog name, user_defined_type_schema name, user_defined_type_name name, \
         user_defined_type_category varchar, is_instantiable varchar, is_final varchar, ordering_form varchar, \
         ordering_category varchar, ordering_routine_catalog name, ordering_routine_schema name, \
         ordering_routine_name name, reference_type varchar, data_type varchar, character_maximum_length int4, \
         character_octet_length int4, character_set_catalog name, character_set_schema name, \
         character_set_name name, collation_catalog name, collation_schema name, collation_name name, \
         numeric_precision int4, numeric_precision_radix int4, numeric_scale int4, datetime_precision int4, \
         interval_type varchar, interval_precision int4, source_dtd_identifier name, ref_dtd_identifier name",
    ),
];
