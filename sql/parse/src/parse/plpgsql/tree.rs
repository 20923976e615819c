//! The syntax tree of a PL/pgSQL routine. Variables and embedded SQL are referred to by their index in the [`Program`].

use super::{Condition, Namespace, Scope};
use crate::error::SqlState;
use crate::parse::Parsed;
use crate::types::Type;

/// An index into [`Program::variables`].
pub type Slot = usize;
/// An index into [`Program::sql`], and so into an interpreter's plan cache.
pub type SqlId = usize;

/// A parsed routine body.
#[derive(Debug)]
pub struct Program {
    pub block: Block,
    pub variables: Vec<Variable>,
    pub sql: Vec<Sql>,
    pub namespace: Namespace,
    /// The variable FOUND.
    pub found: Slot,
    pub variable_conflict: Option<VariableConflict>,
    pub print_strict_params: Option<bool>,
    /// The position of the first COMMIT or ROLLBACK.
    pub transaction_control: Option<u32>,
    /// The names and positions of the declarations that hide another variable.
    pub shadowing: Vec<(String, u32)>,
}

impl Program {
    /// All embedded statements and expressions, in the order of the body.
    pub fn embedded(&self) -> impl Iterator<Item = (SqlId, &Sql)> {
        self.sql.iter().enumerate()
    }
}

/// The meaning of a name that is both a variable and a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariableConflict {
    Error,
    UseVariable,
    UseColumn,
}

/// An embedded statement, or an expression as `SELECT expression`.
#[derive(Debug)]
pub struct Sql {
    /// The text for error contexts. INTO is blanked out, and PERFORM reads SELECT.
    pub text: String,
    pub parsed: Parsed,
    /// The number of characters that were put before `text` for parsing. Positions in `parsed` include them.
    pub prefix: u32,
    pub is_expression: bool,
    /// Set if the expression is only the name of a variable, and so needs no plan.
    pub variable: Option<Slot>,
    /// Set if the expression is `variable || x` or `array_append(variable, x)`, and `x` does not name that variable.
    pub appends_to: Option<Slot>,
    pub scope: Scope,
    pub line: u32,
    /// Its start in the body.
    pub position: u32,
}

/// As much of a variable's type as is known without the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TypeClass {
    Scalar,
    /// A record or row type.
    Composite,
    /// `refcursor`.
    Cursor,
    /// A user-defined type, or the type of a column.
    Unknown,
}

/// A variable's type as declared.
#[derive(Clone, Debug)]
pub enum VariableType {
    /// A parameter, an implicit variable or FOUND.
    Provided,
    /// User-defined types are unresolved references.
    Named(Type),
    Record,
    Refcursor,
    /// `variable%TYPE`, or with fields `variable.field%TYPE`.
    OfVariable(Slot, Vec<String>),
    /// `[schema.]table.column%TYPE`.
    OfColumn(Vec<String>),
    /// `[schema.]table%ROWTYPE`.
    RowOf(Vec<String>),
    /// One of the three before, followed by `[]` or ARRAY.
    ArrayOf(Box<VariableType>),
    /// The hidden variable of a simple CASE, which has the type of its value.
    OfValue,
}

/// A parameter or a declared variable.
#[derive(Debug)]
pub struct Variable {
    pub name: String,
    pub ty: VariableType,
    pub class: TypeClass,
    pub constant: bool,
    pub not_null: bool,
    /// The parts of the collation's name; empty without COLLATE.
    pub collation: Vec<String>,
    pub default: Option<SqlId>,
    pub cursor: Option<BoundCursor>,
    pub line: u32,
}

impl Variable {
    pub(super) fn new(name: &str, ty: VariableType, class: TypeClass, line: u32) -> Variable {
        let (name, collation) = (name.to_owned(), Vec::new());
        Variable { name, ty, class, constant: false, not_null: false, collation, default: None, cursor: None, line }
    }
}

/// The declaration `name CURSOR (arguments) FOR query`. The variable's initial value is its own name.
#[derive(Debug)]
pub struct BoundCursor {
    pub scroll: Option<bool>,
    pub arguments: Vec<Slot>,
    pub query: SqlId,
}

/// `DECLARE … BEGIN … EXCEPTION … END`.
#[derive(Debug)]
pub struct Block {
    /// The line of BEGIN.
    pub line: u32,
    /// The variables to initialize on each entry, in order.
    pub variables: Vec<Slot>,
    pub body: Vec<Statement>,
    pub exceptions: Option<Exceptions>,
}

/// The EXCEPTION section of a block, with its variables SQLSTATE and SQLERRM.
#[derive(Debug)]
pub struct Exceptions {
    pub sqlstate: Slot,
    pub sqlerrm: Slot,
    pub handlers: Vec<Handler>,
}

/// `WHEN condition OR … THEN …`.
#[derive(Debug)]
pub struct Handler {
    pub conditions: Vec<Condition>,
    pub body: Vec<Statement>,
}

/// A procedural statement.
#[derive(Debug)]
pub struct Statement {
    pub line: u32,
    pub kind: StatementKind,
}

/// A variable, or a field of one, that receives a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub slot: Slot,
    pub field: Option<String>,
}

/// An INTO clause. A single target of a composite type takes the whole row.
#[derive(Debug)]
pub struct IntoClause {
    pub strict: bool,
    pub targets: Vec<Target>,
}

/// One step from a variable to the part that is assigned.
#[derive(Debug)]
pub enum Accessor {
    Field(String),
    Index(SqlId),
    Slice(Option<SqlId>, Option<SqlId>),
}

/// A condition and the statements that it guards.
#[derive(Debug)]
pub struct Branch {
    pub condition: SqlId,
    pub body: Vec<Statement>,
}

/// A query that is written out, or computed by `EXECUTE text USING …`.
#[derive(Debug)]
pub enum Query {
    Static(SqlId),
    Dynamic { text: SqlId, using: Vec<SqlId> },
}

/// The head of a loop. Cursor arguments are in the order of their declaration.
#[derive(Debug)]
pub enum LoopKind {
    Endless,
    While(SqlId),
    Integers { variable: Slot, reverse: bool, from: SqlId, to: SqlId, step: Option<SqlId> },
    Rows { targets: Vec<Target>, query: Query },
    Cursor { record: Slot, cursor: Slot, arguments: Vec<SqlId> },
    Array { targets: Vec<Target>, slice: u32, array: SqlId },
}

/// The severity of RAISE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseLevel {
    Debug,
    Log,
    Info,
    Notice,
    Warning,
    Exception,
}

/// An option of `RAISE … USING`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaiseOption {
    Errcode,
    Message,
    Detail,
    Hint,
    Column,
    Constraint,
    Datatype,
    Table,
    Schema,
}

/// RAISE with arguments. As in PostgreSQL, a repeated option is an error only when the statement runs.
#[derive(Debug)]
pub struct Raise {
    pub level: RaiseLevel,
    /// The condition's name or SQLSTATE as written, which is the default message, and its code.
    pub condition: Option<(String, SqlState)>,
    /// The format's text around its placeholders, with `%%` reduced: one more piece than `arguments`.
    pub format: Option<Vec<String>>,
    pub arguments: Vec<SqlId>,
    pub options: Vec<(RaiseOption, SqlId)>,
}

/// An item of GET DIAGNOSTICS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Diagnostic {
    RowCount,
    Context,
    ExceptionContext,
    ExceptionDetail,
    ExceptionHint,
    ReturnedSqlstate,
    ColumnName,
    ConstraintName,
    DatatypeName,
    MessageText,
    TableName,
    SchemaName,
}

/// The direction of FETCH or MOVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Next,
    Prior,
    First,
    Last,
    Absolute(SqlId),
    Relative(SqlId),
    Forward(SqlId),
    Backward(SqlId),
    ForwardAll,
    BackwardAll,
}

/// The forms of a [`Statement`]. `NULL;` leaves no statement.
#[derive(Debug)]
pub enum StatementKind {
    Block(Box<Block>),
    Assign {
        slot: Slot,
        path: Vec<Accessor>,
        value: SqlId,
    },
    If {
        branches: Vec<Branch>,
        otherwise: Vec<Statement>,
    },
    /// A simple CASE first stores its `subject` in a hidden variable; its conditions are `variable IN (…)`.
    Case {
        subject: Option<(Slot, SqlId)>,
        branches: Vec<Branch>,
        otherwise: Option<Vec<Statement>>,
    },
    Loop {
        kind: LoopKind,
        body: Vec<Statement>,
    },
    /// EXIT or CONTINUE. `levels` counts the enclosing blocks and loops inside its target; 0 is the innermost.
    Exit {
        is_continue: bool,
        levels: usize,
        condition: Option<SqlId>,
    },
    Return(Option<SqlId>),
    ReturnNext(Option<SqlId>),
    ReturnQuery(Query),
    Raise(Box<Raise>),
    /// `RAISE;`
    Reraise,
    Assert {
        condition: SqlId,
        message: Option<SqlId>,
    },
    Perform(SqlId),
    /// CALL or DO.
    Call {
        sql: SqlId,
        is_do: bool,
    },
    Sql {
        sql: SqlId,
        into: Option<IntoClause>,
    },
    Execute {
        text: SqlId,
        into: Option<IntoClause>,
        using: Vec<SqlId>,
    },
    GetDiagnostics {
        stacked: bool,
        items: Vec<(Target, Diagnostic)>,
    },
    OpenBound {
        cursor: Slot,
        arguments: Vec<SqlId>,
    },
    Open {
        cursor: Slot,
        scroll: Option<bool>,
        query: Query,
    },
    Fetch {
        cursor: Slot,
        direction: Direction,
        targets: Vec<Target>,
    },
    Move {
        cursor: Slot,
        direction: Direction,
    },
    Close(Slot),
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
}

impl StatementKind {
    /// The statement's name in the context `PL/pgSQL function f() line 3 at …`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Block(_) => "statement block",
            Self::Assign { .. } => "assignment",
            Self::If { .. } => "IF",
            Self::Case { .. } => "CASE",
            Self::Loop { kind, .. } => match kind {
                LoopKind::Endless => "LOOP",
                LoopKind::While(_) => "WHILE",
                LoopKind::Integers { .. } => "FOR with integer loop variable",
                LoopKind::Rows { query: Query::Static(_), .. } => "FOR over SELECT rows",
                LoopKind::Rows { .. } => "FOR over EXECUTE statement",
                LoopKind::Cursor { .. } => "FOR over cursor",
                LoopKind::Array { .. } => "FOREACH over array",
            },
            Self::Exit { is_continue: true, .. } => "CONTINUE",
            Self::Exit { .. } => "EXIT",
            Self::Return(_) => "RETURN",
            Self::ReturnNext(_) => "RETURN NEXT",
            Self::ReturnQuery(_) => "RETURN QUERY",
            Self::Raise(_) | Self::Reraise => "RAISE",
            Self::Assert { .. } => "ASSERT",
            Self::Perform(_) => "PERFORM",
            Self::Call { is_do: true, .. } => "DO",
            Self::Call { .. } => "CALL",
            Self::Sql { .. } => "SQL statement",
            Self::Execute { .. } => "EXECUTE",
            Self::GetDiagnostics { stacked: true, .. } => "GET STACKED DIAGNOSTICS",
            Self::GetDiagnostics { .. } => "GET DIAGNOSTICS",
            Self::OpenBound { .. } | Self::Open { .. } => "OPEN",
            Self::Fetch { .. } => "FETCH",
            Self::Move { .. } => "MOVE",
            Self::Close(_) => "CLOSE",
            Self::Commit { .. } => "COMMIT",
            Self::Rollback { .. } => "ROLLBACK",
        }
    }
}
