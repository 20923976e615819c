//! Tables about objects that cannot exist here, such as foreign servers and publications. They never have a row.

use super::Definition;

const fn catalog(name: &'static str, oid: u32, columns: &'static str) -> Definition {
    Definition { schema: "pg_catalog", name, oid, columns, rows: None }
}

pub(super) static TABLES: &[Definition] = &[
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
    catalog(
        "pg_amproc",
        2603,
        "oid oid, amprocfamily oid, amproclefttype oid, amprocrighttype oid, amprocnum int2, amproc regproc",
    ),
    catalog("pg_largeobject", 2613, "loid oid, pageno int4, data bytea"),
    catalog("pg_parameter_acl", 6243, "oid oid, parname text, paracl text[]"),
    catalog("pg_seclabel", 3596, "objoid oid, classoid oid, objsubid int4, provider text, label text"),
    catalog("pg_shseclabel", 3592, "objoid oid, classoid oid, provider text, label text"),
    catalog("pg_subscription_rel", 6102, "srsubid oid, srrelid oid, srsubstate char, srsublsn text"),
    catalog("pg_transform", 3576, "oid oid, trftype oid, trflang oid, trffromsql regproc, trftosql regproc"),
    catalog("pg_user_mappings", 12327, "umid oid, srvid oid, srvname name, umuser oid, usename name, umoptions text[]"),
];
