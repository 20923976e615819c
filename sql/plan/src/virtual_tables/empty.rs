//! Tables about objects that cannot exist here, such as foreign servers and subscriptions. They never have a row.
//! The two tables of large objects are empty only until the binder finds their storage.

use super::Definition;

const fn catalog(name: &'static str, oid: u32, columns: &'static str) -> Definition {
    Definition { schema: "pg_catalog", name, oid, columns, rows: None }
}

const fn standard(name: &'static str, oid: u32, columns: &'static str) -> Definition {
    Definition { schema: "information_schema", name, oid, columns, rows: None }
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
    catalog("pg_rules", 12023, "schemaname name, tablename name, rulename name, definition text"),
    catalog(
        "pg_seclabels",
        12099,
        "objoid oid, classoid oid, objsubid int4, objtype text, objnamespace oid, objname text, provider text, \
         label text",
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
         substream char, subtwophasestate char, subdisableonerr bool, subconninfo text, subslotname name, \
         subsynccommit text, subpublications text[], subpasswordrequired bool, subrunasowner bool, \
         subfailover bool, suborigin text",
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
    catalog(
        "pg_backend_memory_contexts",
        12138,
        "name text, ident text, parent text, level int4, total_bytes int8, total_nblocks int8, free_bytes int8, \
         free_chunks int8, used_bytes int8",
    ),
    catalog("pg_config", 12130, "name text, setting text"),
    catalog(
        "pg_file_settings",
        12110,
        "sourcefile text, sourceline int4, seqno int4, name text, setting text, applied bool, error text",
    ),
    catalog(
        "pg_hba_file_rules",
        12114,
        "line_number int4, type text, database text[], user_name text[], address text, netmask text, \
         auth_method text, options text[], error text",
    ),
    catalog(
        "pg_ident_file_mappings",
        12118,
        "line_number int4, map_name text, sys_name text, pg_username text, error text",
    ),
    catalog("pg_replication_origin", 6000, "roident oid, roname text"),
    catalog("pg_replication_origin_status", 12332, "local_id oid, external_id text, remote_lsn text, local_lsn text"),
    catalog("pg_shmem_allocations", 12134, "name text, off int8, size int8, allocated_size int8"),
    catalog(
        "pg_stat_progress_basebackup",
        12317,
        "pid int4, phase text, backup_total int8, backup_streamed int8, tablespaces_total int8, \
         tablespaces_streamed int8",
    ),
    catalog(
        "pg_stat_progress_vacuum",
        12302,
        "pid int4, datid oid, datname name, relid oid, phase text, heap_blks_total int8, heap_blks_scanned int8, \
         heap_blks_vacuumed int8, index_vacuum_count int8, max_dead_tuples int8, num_dead_tuples int8",
    ),
    catalog(
        "pg_stat_recovery_prefetch",
        12240,
        "stats_reset timestamptz, prefetch int8, hit int8, skip_init int8, skip_new int8, skip_fpw int8, \
         skip_rep int8, wal_distance int4, block_distance int4, io_depth int4",
    ),
    catalog(
        "pg_stat_replication_slots",
        12262,
        "slot_name text, spill_txns int8, spill_count int8, spill_bytes int8, stream_txns int8, stream_count int8, \
         stream_bytes int8, total_txns int8, total_bytes int8, stats_reset timestamptz",
    ),
    catalog(
        "pg_stat_subscription",
        12244,
        "subid oid, subname name, pid int4, relid oid, received_lsn text, last_msg_send_time timestamptz, \
         last_msg_receipt_time timestamptz, latest_end_lsn text, latest_end_time timestamptz",
    ),
    catalog(
        "pg_stat_subscription_stats",
        12336,
        "subid oid, subname name, apply_error_count int8, sync_error_count int8, stats_reset timestamptz",
    ),
    catalog(
        "pg_stat_sys_indexes",
        12188,
        "relid oid, indexrelid oid, schemaname name, relname name, indexrelname name, idx_scan int8, \
         idx_tup_read int8, idx_tup_fetch int8",
    ),
    catalog(
        "pg_stat_sys_tables",
        12152,
        "relid oid, schemaname name, relname name, seq_scan int8, seq_tup_read int8, idx_scan int8, \
         idx_tup_fetch int8, n_tup_ins int8, n_tup_upd int8, n_tup_del int8, n_tup_hot_upd int8, n_live_tup int8, \
         n_dead_tup int8, n_mod_since_analyze int8, n_ins_since_vacuum int8, last_vacuum timestamptz, \
         last_autovacuum timestamptz, last_analyze timestamptz, last_autoanalyze timestamptz, vacuum_count int8, \
         autovacuum_count int8, analyze_count int8, autoanalyze_count int8",
    ),
    catalog(
        "pg_stat_user_functions",
        12275,
        "funcid oid, schemaname name, funcname name, calls int8, total_time float8, self_time float8",
    ),
    catalog(
        "pg_stat_wal_receiver",
        12236,
        "pid int4, status text, receive_start_lsn text, receive_start_tli int4, written_lsn text, flushed_lsn text, \
         received_tli int4, last_msg_send_time timestamptz, last_msg_receipt_time timestamptz, latest_end_lsn text, \
         latest_end_time timestamptz, slot_name text, sender_host text, sender_port int4, conninfo text",
    ),
    catalog(
        "pg_stat_xact_sys_tables",
        12157,
        "relid oid, schemaname name, relname name, seq_scan int8, seq_tup_read int8, idx_scan int8, \
         idx_tup_fetch int8, n_tup_ins int8, n_tup_upd int8, n_tup_del int8, n_tup_hot_upd int8",
    ),
    catalog(
        "pg_stat_xact_user_functions",
        12280,
        "funcid oid, schemaname name, funcname name, calls int8, total_time float8, self_time float8",
    ),
    catalog(
        "pg_statio_sys_indexes",
        12201,
        "relid oid, indexrelid oid, schemaname name, relname name, indexrelname name, idx_blks_read int8, \
         idx_blks_hit int8",
    ),
    catalog(
        "pg_statio_sys_sequences",
        12214,
        "relid oid, schemaname name, relname name, blks_read int8, blks_hit int8",
    ),
    catalog(
        "pg_statio_sys_tables",
        12175,
        "relid oid, schemaname name, relname name, heap_blks_read int8, heap_blks_hit int8, idx_blks_read int8, \
         idx_blks_hit int8, toast_blks_read int8, toast_blks_hit int8, tidx_blks_read int8, tidx_blks_hit int8",
    ),
    catalog(
        "pg_statistic_ext_data",
        3429,
        "stxoid oid, stxdinherit bool, stxdndistinct text, stxddependencies text, stxdmcv text, stxdexpr text[]",
    ),
    catalog(
        "pg_stats_ext",
        12058,
        "schemaname name, tablename name, statistics_schemaname name, statistics_name name, statistics_owner name, \
         attnames name[], exprs text[], kinds char[], inherited bool, n_distinct text, dependencies text, \
         most_common_vals text[], most_common_val_nulls bool[], most_common_freqs float8[], \
         most_common_base_freqs float8[]",
    ),
    catalog(
        "pg_stats_ext_exprs",
        12063,
        "schemaname name, tablename name, statistics_schemaname name, statistics_name name, statistics_owner name, \
         expr text, inherited bool, null_frac float4, avg_width int4, n_distinct float4, most_common_vals text[], \
         most_common_freqs float4[], histogram_bounds text[], correlation float4, most_common_elems text[], \
         most_common_elem_freqs float4[], elem_count_histogram float4[]",
    ),
    standard(
        "_pg_foreign_data_wrappers",
        13507,
        "oid oid, fdwowner oid, fdwoptions text[], foreign_data_wrapper_catalog name, \
         foreign_data_wrapper_name name, authorization_identifier name, foreign_data_wrapper_language varchar",
    ),
    standard(
        "_pg_foreign_servers",
        13519,
        "oid oid, srvoptions text[], foreign_server_catalog name, foreign_server_name name, \
         foreign_data_wrapper_catalog name, foreign_data_wrapper_name name, foreign_server_type varchar, \
         foreign_server_version varchar, authorization_identifier name",
    ),
    standard("_pg_foreign_table_columns", 13498, "nspname name, relname name, attname name, attfdwoptions text[]"),
    standard(
        "_pg_foreign_tables",
        13532,
        "foreign_table_catalog name, foreign_table_schema name, foreign_table_name name, ftoptions text[], \
         foreign_server_catalog name, foreign_server_name name, authorization_identifier name",
    ),
    standard(
        "_pg_user_mappings",
        13545,
        "oid oid, umoptions text[], umuser oid, authorization_identifier name, foreign_server_catalog name, \
         foreign_server_name name, srvowner name",
    ),
    standard(
        "column_options",
        13503,
        "table_catalog name, table_schema name, table_name name, column_name name, option_name name, \
         option_value varchar",
    ),
    standard(
        "foreign_data_wrapper_options",
        13511,
        "foreign_data_wrapper_catalog name, foreign_data_wrapper_name name, option_name name, option_value varchar",
    ),
    standard(
        "foreign_data_wrappers",
        13515,
        "foreign_data_wrapper_catalog name, foreign_data_wrapper_name name, authorization_identifier name, \
         library_name varchar, foreign_data_wrapper_language varchar",
    ),
    standard(
        "foreign_server_options",
        13524,
        "foreign_server_catalog name, foreign_server_name name, option_name name, option_value varchar",
    ),
    standard(
        "foreign_servers",
        13528,
        "foreign_server_catalog name, foreign_server_name name, foreign_data_wrapper_catalog name, \
         foreign_data_wrapper_name name, foreign_server_type varchar, foreign_server_version varchar, \
         authorization_identifier name",
    ),
    standard(
        "foreign_table_options",
        13537,
        "foreign_table_catalog name, foreign_table_schema name, foreign_table_name name, option_name name, \
         option_value varchar",
    ),
    standard(
        "foreign_tables",
        13541,
        "foreign_table_catalog name, foreign_table_schema name, foreign_table_name name, \
         foreign_server_catalog name, foreign_server_name name",
    ),
    standard(
        "sql_features",
        13391,
        "feature_id varchar, feature_name varchar, sub_feature_id varchar, sub_feature_name varchar, \
         is_supported varchar, is_verified_by varchar, comments varchar",
    ),
    standard(
        "transforms",
        13430,
        "udt_catalog name, udt_schema name, udt_name name, specific_catalog name, specific_schema name, \
         specific_name name, group_name name, transform_type varchar",
    ),
    standard(
        "user_mapping_options",
        13550,
        "authorization_identifier name, foreign_server_catalog name, foreign_server_name name, option_name name, \
         option_value varchar",
    ),
    standard(
        "user_mappings",
        13555,
        "authorization_identifier name, foreign_server_catalog name, foreign_server_name name",
    ),
];
