//! Loads names for completion, on a connection of its own that the first Tab opens.
//!
//! Invariants: nothing is loaded before a prompt, and nothing runs in the user's session. So temporary tables and
//! uncommitted objects are not found. A Tab waits at most [`KEY_TIMEOUT`]; a slower response serves the next Tab on the
//! same line. A failure gives no names.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use crate::variables::literal;
use crate::wire::{Connection, Event, Failure, Target};

const KEY_TIMEOUT: Duration = Duration::from_secs(1);
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The parts of the user's session that decide which names it sees.
#[derive(Clone)]
pub(crate) struct Session {
    pub target: Target,
    pub server: usize,
    /// The last `SET search_path` statement.
    pub search_path: Option<String>,
}

/// A kind of name. Without a schema, the search path applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Names {
    /// The relations with one of these `relkind` letters.
    Relations {
        schema: Option<String>,
        kinds: &'static str,
    },
    Functions {
        schema: Option<String>,
    },
    /// The tables are named as in SQL.
    Columns {
        tables: Vec<String>,
    },
    Schemas,
    Roles,
    Databases,
    Settings,
}

/// A request for the names that begin with a prefix.
#[derive(Clone, Debug)]
pub(super) struct Lookup {
    pub names: Names,
    pub prefix: String,
}

/// A name, and how SQL writes it.
#[derive(Clone, Debug)]
pub(super) struct Name {
    pub plain: String,
    pub quoted: String,
}

impl Lookup {
    fn query(&self) -> String {
        let in_schema = |schema: &Option<String>, column: &str, is_visible: &str| match schema {
            Some(schema) => {
                format!("{column} IN (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = {})", literal(schema))
            }
            // System objects would bury the user's own.
            None if self.prefix.is_empty() => format!("pg_catalog.{is_visible}(oid) AND {column} <> 11"),
            None => format!("pg_catalog.{is_visible}(oid)"),
        };
        let (table, column, condition) = match &self.names {
            Names::Relations { schema, kinds } => {
                let mut condition = in_schema(schema, "relnamespace", "pg_table_is_visible");
                if schema.is_none() && !self.prefix.starts_with("pg_") {
                    condition.push_str(" AND relname !~ '^pg_'");
                }
                ("pg_class", "relname", format!("pg_catalog.strpos('{kinds}', relkind::text) > 0 AND {condition}"))
            }
            Names::Functions { schema } => {
                ("pg_proc", "proname", in_schema(schema, "pronamespace", "pg_function_is_visible"))
            }
            Names::Columns { tables } => {
                let tables = Vec::from_iter(tables.iter().map(|it| format!("pg_catalog.to_regclass({})", literal(it))));
                let condition = format!("attrelid IN ({}) AND attnum > 0 AND NOT attisdropped", tables.join(", "));
                ("pg_attribute", "attname", condition)
            }
            Names::Schemas if self.prefix.is_empty() => {
                ("pg_namespace", "nspname", "nspname !~ '^(pg_|information_schema$)'".to_owned())
            }
            Names::Schemas => ("pg_namespace", "nspname", "true".to_owned()),
            Names::Roles => ("pg_roles", "rolname", "true".to_owned()),
            Names::Databases => ("pg_database", "datname", "true".to_owned()),
            Names::Settings => ("pg_settings", "pg_catalog.lower(name)", "true".to_owned()),
        };
        let prefix = self.prefix.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_");
        format!(
            "SELECT DISTINCT {column}, pg_catalog.quote_ident({column}) FROM pg_catalog.{table} \
             WHERE {column} LIKE {} AND {condition}",
            literal(&(prefix + "%"))
        )
    }
}

type Response = Shared<BoxFuture<'static, Option<Vec<Name>>>>;

pub(super) struct NameLoader {
    runtime: Handle,
    connection: Arc<Mutex<Option<Connection>>>,
    /// By query, for the current line.
    responses: RefCell<HashMap<String, Response>>,
}

impl NameLoader {
    pub(super) fn new() -> NameLoader {
        NameLoader { runtime: Handle::current(), connection: Arc::default(), responses: RefCell::default() }
    }

    /// Drops the loaded names, which a statement may have changed.
    pub(super) fn forget(&mut self) {
        self.responses.get_mut().clear();
    }

    /// `None` if the names are not known in time. Blocks, so it is only for the editor's thread.
    pub(super) fn load(&self, session: &Session, lookup: &Lookup) -> Option<Vec<Name>> {
        let mut responses = self.responses.borrow_mut();
        let has_failed = |response: &Response| matches!(response.peek(), Some(None));
        responses.retain(|_, response| !has_failed(response));
        let response = responses.entry(lookup.query()).or_insert_with_key(|query| {
            let (connection, session, query) = (self.connection.clone(), session.clone(), query.clone());
            let loading = self.runtime.spawn(async move {
                let loading = async { run(&mut *connection.lock().await, &session, &query).await };
                tokio::time::timeout(QUERY_TIMEOUT, loading).await.ok()?.ok()
            });
            loading.map(|names| names.ok().flatten()).boxed().shared()
        });
        self.runtime.block_on(async { tokio::time::timeout(KEY_TIMEOUT, response.clone()).await.ok().flatten() })
    }
}

/// The connection returns to `idle` only when the query has ended, so a timeout closes it.
async fn run(idle: &mut Option<Connection>, session: &Session, query: &str) -> Result<Vec<Name>, Failure> {
    let mut connection = match idle.take().and_then(|mut connection| connection.check().ok().map(|()| connection)) {
        Some(connection) => connection,
        None => Connection::open(&session.target, session.server).await?.0,
    };
    // The line feed ends a comment after the statement.
    connection.query(&format!("{}\n;{query}", session.search_path.as_deref().unwrap_or("RESET search_path"))).await?;
    let mut names = Vec::new();
    while let Some(event) = connection.next().await? {
        // The editor would print a control character as it is.
        if let Event::Row(row) = event
            && let Ok([Some(plain), Some(quoted)]) = <[_; 2]>::try_from(row.to_text())
            && !plain.contains(char::is_control)
        {
            names.push(Name { plain, quoted });
        }
    }
    *idle = Some(connection);
    Ok(names)
}
