//! The statements that exist here, in the form in which the planner takes them.
//!
//! Queries and DML keep the library's syntax tree. Every other statement has a type of its own, which cannot represent
//! unsupported syntax.

use std::sync::Arc;

use sqlparser::ast::{self, SetExpr};

use super::copy::Copy;
use super::database::DatabaseStatement;
use super::names::TableName;
use super::set::{SetScope, SetValue};
use super::syntax::DeepCopy;
use super::{Ddl, Insert, LockTables, RoleStatement, SetDefault, fold};
use crate::types::Type;

/// One parsed statement.
#[derive(Clone, Debug)]
pub enum Statement {
    /// SELECT, VALUES or TABLE.
    Query(Box<ast::Query>),
    /// INSERT.
    Insert(Box<Insert>),
    /// UPDATE.
    Update(Box<ast::Update>),
    /// DELETE.
    Delete(Box<ast::Delete>),
    /// MERGE.
    Merge(Box<super::Merge>),
    /// One of those four after a WITH clause.
    With(Box<ast::With>, Arc<Statement>),
    /// A statement that changes the catalog.
    Ddl(Box<Ddl>),
    /// SET CONSTRAINTS.
    SetConstraints {
        /// None for ALL.
        names: Vec<TableName>,
        /// Until the commit.
        deferred: bool,
    },
    /// COPY, in either direction.
    Copy(Box<Copy>),
    /// EXPLAIN.
    Explain(super::Explain),
    /// BEGIN and START TRANSACTION.
    Begin(TransactionModes, &'static str),
    /// COMMIT and END.
    Commit {
        /// AND CHAIN.
        chain: bool,
    },
    /// ROLLBACK and ABORT.
    Rollback {
        /// AND CHAIN.
        chain: bool,
    },
    /// PREPARE TRANSACTION, which always fails and so ends the block.
    PrepareTransaction,
    /// SAVEPOINT.
    Savepoint(String),
    /// RELEASE.
    Release(String),
    /// ROLLBACK TO.
    RollbackTo(String),
    /// SET TRANSACTION and SET SESSION CHARACTERISTICS AS TRANSACTION.
    SetTransaction {
        /// The modes.
        modes: TransactionModes,
        /// For SESSION CHARACTERISTICS, which sets the defaults of later transactions: how long they last.
        defaults: Option<SetScope>,
    },
    /// SET TRANSACTION SNAPSHOT, with the identifier.
    SetSnapshot(String),
    /// SET.
    Set {
        /// How long it lasts.
        scope: SetScope,
        /// The setting.
        name: String,
        /// Its new value.
        value: SetValue,
    },
    /// RESET; `None` for ALL.
    Reset(Option<String>),
    /// SHOW; `None` for ALL.
    Show(Option<String>),
    /// PREPARE.
    Prepare {
        /// The statement's name.
        name: String,
        /// Parameter types that were given.
        types: Vec<Type>,
        /// The statement to prepare.
        statement: Arc<Statement>,
    },
    /// EXECUTE.
    Execute {
        /// The statement's name.
        name: String,
        /// Its parameters.
        arguments: Vec<ast::Expr>,
        /// For CREATE TABLE AS EXECUTE.
        into: Option<Box<super::create_table::TableOfPrepared>>,
    },
    /// CHECKPOINT.
    Checkpoint,
    /// DEALLOCATE; `None` for ALL.
    Deallocate(Option<String>),
    /// DECLARE.
    Declare(Declare),
    /// FETCH and MOVE.
    Fetch(Fetch),
    /// CLOSE.
    CloseCursor(String),
    /// DISCARD, with what was named (`ALL`, `PLANS`, `SEQUENCES`, `TEMP`); CLOSE ALL (`CURSORS`).
    Discard(&'static str),
    /// VACUUM without ANALYZE.
    Vacuum(super::Maintenance),
    /// REINDEX SCHEMA or DATABASE.
    ReindexAll {
        /// The tables whose indexes are rebuilt.
        scope: super::ReindexScope,
        /// CONCURRENTLY.
        concurrently: bool,
    },
    /// `CALL epoch_create()`.
    CreateEpoch,
    /// CALL of any other procedure.
    Call(Box<ast::Function>),
    /// DO, with its PL/pgSQL code.
    Do(String),
    /// LOCK TABLE.
    Lock(LockTables),
    /// LISTEN.
    Listen(String),
    /// UNLISTEN; `None` for all channels.
    Unlisten(Option<String>),
    /// NOTIFY.
    Notify {
        /// The channel.
        channel: String,
        /// Empty if there is none.
        payload: String,
    },
    /// A setting for later sessions.
    SetDefault(Box<SetDefault>),
    /// A statement that changes roles.
    Role(Box<RoleStatement>),
    /// CREATE, DROP or ALTER DATABASE, except for OWNER TO and settings.
    Database(Box<DatabaseStatement>),
}

impl Statement {
    /// Whether it is a query, INSERT, UPDATE or DELETE.
    pub fn is_query_or_dml(&self) -> bool {
        use Statement::{Delete, Insert, Merge, Query, Update, With};
        matches!(self, Query(_) | Insert(_) | Update(_) | Delete(_) | Merge(_) | With(..))
    }

    /// Whether it is a query with FOR UPDATE or FOR SHARE at its top level.
    pub fn has_locking_clause(&self) -> bool {
        fn locks(query: &ast::Query) -> bool {
            !query.locks.is_empty() || matches!(&*query.body, ast::SetExpr::Query(inner) if locks(inner))
        }
        matches!(self, Statement::Query(query) if locks(query))
    }

    /// The parts of the name that a CALL passes for a parameter; `None` if the argument is not a plain name or `$n`.
    pub fn call_argument_name(&self, ordinal: usize, parameter: Option<&str>) -> Option<Vec<String>> {
        let Statement::Call(call) = self else { return None };
        let ast::FunctionArguments::List(list) = &call.args else { return None };
        let argument = list.args.iter().enumerate().find_map(|(at, argument)| {
            let (name, value) = match argument {
                ast::FunctionArg::Unnamed(value) => (None, value),
                ast::FunctionArg::Named { name, arg, .. } => (Some(fold(name)), arg),
                ast::FunctionArg::ExprNamed { name, arg, .. } => (name_in(name)?.pop(), arg),
            };
            let is_meant = name.map_or(at == ordinal, |name| Some(name.as_str()) == parameter);
            if let (true, ast::FunctionArgExpr::Expr(value)) = (is_meant, value) { Some(value) } else { None }
        });
        name_in(argument?)
    }

    /// Whether it may change data that queries in progress have yet to read.
    pub fn may_write(&self) -> bool {
        if let Statement::Explain(explain) = self {
            return explain.options.analyze && explain.statement.may_write();
        }
        if let Statement::Query(query) = self {
            return has_modifying_cte(query);
        }
        matches!(
            self,
            Statement::Insert(_)
                | Statement::Merge(_)
                | Statement::Update(_)
                | Statement::Delete(_)
                | Statement::With(..)
                | Statement::Copy(_)
                | Statement::Ddl(_)
                | Statement::Call(_)
                | Statement::Do(_)
                | Statement::Execute { .. }
        )
    }
}

/// Whether the query is a data-modifying statement.
pub fn is_modifying(query: &ast::Query) -> bool {
    matches!(*query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_))
}

/// Whether the query's own WITH clause has a data-modifying statement.
pub fn has_modifying_cte(query: &ast::Query) -> bool {
    query.with.iter().flat_map(|with| &with.cte_tables).any(|cte| is_modifying(&cte.query))
}

/// The parts of the name that an argument consists of.
fn name_in(argument: &ast::Expr) -> Option<Vec<String>> {
    match argument {
        ast::Expr::Identifier(name) => Some(vec![fold(name)]),
        ast::Expr::CompoundIdentifier(parts) => Some(parts.iter().map(fold).collect()),
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(number), .. }) => {
            Some(vec![number.clone()])
        }
        ast::Expr::Nested(inner) => name_in(inner),
        _ => None,
    }
}

/// Meant for DDL, which shares its queries. It does not grow the stack.
impl DeepCopy for Statement {
    #[inline(never)]
    fn deep_copy(&self) -> Self {
        self.clone()
    }
}

/// DECLARE.
#[derive(Clone, Debug)]
pub struct Declare {
    /// The cursor's name.
    pub name: String,
    /// WITH HOLD: it outlives its transaction.
    pub hold: bool,
    /// `Some(true)` for SCROLL, and `Some(false)` for NO SCROLL.
    pub scroll: Option<bool>,
    /// The cursor's query.
    pub query: Arc<Statement>,
}

/// The direction of FETCH or MOVE. ALL is a count of `u64::MAX`.
#[derive(Clone, Copy, Debug)]
pub enum CursorMove {
    /// Over this many later rows.
    Forward(u64),
    /// Over this many earlier rows.
    Backward(u64),
    /// To the row with this number. Negative numbers count from the end.
    Absolute(i64),
    /// To the row at this distance.
    Relative(i64),
}

/// FETCH, or MOVE.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// The cursor.
    pub cursor: String,
    /// Where the cursor goes.
    pub movement: CursorMove,
    /// MOVE: the rows are passed over.
    pub moves: bool,
}

/// Options of BEGIN and SET TRANSACTION; `None` for those that are not given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionModes {
    /// The level's name as SHOW prints it.
    pub isolation: Option<&'static str>,
    /// READ ONLY or READ WRITE.
    pub read_only: Option<bool>,
    /// `[NOT] DEFERRABLE`.
    pub deferrable: Option<bool>,
}
