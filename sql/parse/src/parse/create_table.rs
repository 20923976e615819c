//! CREATE TABLE in all its forms, SELECT INTO, and the persistence of new tables and sequences.

use sqlparser::ast::{self, SetExpr};
use sqlparser::tokenizer::Token;

use super::ddl::{
    Change, CreateTable, Ddl, DistributeBy, Like, LikeOption, OnCommit, TEMPORARY_ALIAS, TableQuery,
    is_temporary_schema,
};
use super::{ParseError, Reader, Statement, TableName, is_word};
use crate::error::{Error, SqlState};

const LIKE_OPTIONS: [(&str, LikeOption); 6] = [
    ("COMMENTS", LikeOption::Comments),
    ("CONSTRAINTS", LikeOption::Constraints),
    ("DEFAULTS", LikeOption::Defaults),
    ("GENERATED", LikeOption::Generated),
    ("IDENTITY", LikeOption::Identity),
    ("INDEXES", LikeOption::Indexes),
];

#[derive(Clone, Copy)]
pub(super) enum Persistence {
    Permanent,
    /// Stored like a permanent relation.
    Unlogged,
    Temporary,
}

impl Persistence {
    /// Puts the name of a temporary relation into the temporary schema.
    pub(super) fn qualify(self, name: TableName) -> Result<TableName, Error> {
        let message = match (self, name.schema.as_deref().map(is_temporary_schema)) {
            (Persistence::Temporary, None) => {
                return Ok(TableName { schema: Some(TEMPORARY_ALIAS.to_owned()), ..name });
            }
            (Persistence::Temporary, Some(false)) => "cannot create temporary relation in non-temporary schema",
            (Persistence::Unlogged, Some(true)) => "only temporary relations may be created in temporary schemas",
            _ => return Ok(name),
        };
        Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message).located(name.position))
    }
}

impl CreateTable {
    fn new(name: TableName, if_not_exists: bool) -> CreateTable {
        let (columns, constraints, likes) = Default::default();
        CreateTable {
            name,
            if_not_exists,
            columns,
            constraints,
            distribute_by: None,
            partition_by: None,
            partition_of: None,
            of_type: None,
            inherits: Vec::new(),
            likes,
            on_commit: None,
            is_unlogged: false,
            options: Vec::new(),
            query: None,
        }
    }
}

/// Removes INTO from the first SELECT of a query, the only one that may have it.
fn take_into(mut body: &mut SetExpr) -> Option<ast::SelectInto> {
    loop {
        body = match body {
            SetExpr::Select(select) => return select.into.take(),
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Query(query) => &mut query.body,
            _ => return None,
        };
    }
}

/// The table of CREATE TABLE AS EXECUTE, whose query is not known until the statement runs.
#[derive(Clone, Debug)]
pub struct TableOfPrepared(CreateTable);

impl TableOfPrepared {
    /// CREATE TABLE AS with the query of a prepared statement.
    ///
    /// # Errors
    /// 42809 if that is not a query.
    pub fn with_query(&self, prepared: &Statement) -> Result<Statement, Error> {
        let Statement::Query(query) = prepared else {
            return Err(Error::new(crate::error::SqlState::WRONG_OBJECT_TYPE, "prepared statement is not a SELECT"));
        };
        let mut create = self.0.clone();
        if let Some(own) = &mut create.query {
            own.query = super::syntax::DeepCopy::deep_copy(&**query).into();
        }
        let change = Change::CreateTable(create);
        Ok(Statement::Ddl(Box::new(Ddl { tag: "CREATE TABLE AS", concurrently: false, change })))
    }
}

impl Reader<'_> {
    /// `[TEMPORARY | UNLOGGED]`
    pub(super) fn persistence(&mut self) -> Persistence {
        let is_temporary = ["TEMP", "TEMPORARY"]
            .into_iter()
            .any(|word| self.word(word) || self.words(&["LOCAL", word]) || self.words(&["GLOBAL", word]));
        match is_temporary {
            true => Persistence::Temporary,
            false if self.word("UNLOGGED") => Persistence::Unlogged,
            false => Persistence::Permanent,
        }
    }

    /// The tag and content of CREATE TABLE or CREATE SEQUENCE, after CREATE. `None` for other kinds of objects.
    pub(super) fn create_relation(&mut self) -> Result<Option<(&'static str, Change)>, ParseError> {
        let persistence = self.persistence();
        let is_table = self.word("TABLE");
        if !is_table && !self.word("SEQUENCE") {
            return if matches!(persistence, Persistence::Permanent) { Ok(None) } else { self.unexpected() };
        }
        let (if_not_exists, name) = (self.words(&["IF", "NOT", "EXISTS"]), persistence.qualify(self.table_name()?)?);
        let is_unlogged = matches!(persistence, Persistence::Unlogged);
        if !is_table {
            let mut options = self.sequence_options()?;
            options.is_unlogged = Some(is_unlogged);
            return Ok(Some(("CREATE SEQUENCE", Change::CreateSequence { name, if_not_exists, options })));
        }
        let mut create = CreateTable { is_unlogged, ..CreateTable::new(name, if_not_exists) };
        let tag = if self.has_query() {
            self.table_query(&mut create).map(|()| "CREATE TABLE AS")?
        } else if self.word("OF") {
            create.of_type = Some(self.type_name(false)?);
            create.columns = self.options_of_columns(&mut create.constraints)?;
            self.table_options(&mut create).map(|()| "CREATE TABLE")?
        } else {
            create.partition_of = self.partition_of(&mut create.constraints)?.map(Box::new);
            if create.partition_of.is_none() {
                self.table_elements(&mut create)?;
                if self.word("INHERITS") {
                    create.inherits = self.in_parentheses(|reader| reader.list(Self::table_name))?;
                }
            }
            self.table_options(&mut create).map(|()| "CREATE TABLE")?
        };
        Ok(Some((tag, Change::CreateTable(create))))
    }

    /// Whether AS follows outside all parentheses.
    fn has_query(&self) -> bool {
        let mut depth = 0;
        let tokens = (self.parser.index()..).map(|at| self.parser.token_at(at));
        tokens.take_while(|token| token.token != Token::EOF).any(|token| {
            depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
            depth == 0 && is_word(token, "AS")
        })
    }

    fn table_query(&mut self, create: &mut CreateTable) -> Result<(), ParseError> {
        let column_names = if self.peek_parenthesis() { self.names_in_parentheses()? } else { Vec::new() };
        self.table_options(create)?;
        if create.partition_by.is_some() {
            return Err(Error::syntax("CREATE TABLE AS cannot have PARTITION BY").into());
        }
        self.expect_word("AS")?;
        if self.peek_word("EXECUTE") {
            return self.unexpected();
        }
        // The library would read WITH as a part of the query's last table or column.
        let read = self.parser.index();
        let mut tokens = self.replace_tokens(Vec::new()).split_off(read);
        let ends_with = |words: &[&str]| {
            tokens.len() > words.len() && tokens.iter().rev().zip(words.iter().rev()).all(|(a, b)| is_word(a, b))
        };
        let with_data = !ends_with(&["WITH", "NO", "DATA"]);
        let clause = if with_data { 2 * usize::from(ends_with(&["WITH", "DATA"])) } else { 3 };
        tokens.truncate(tokens.len() - clause);
        self.replace_tokens(tokens);
        create.query = Some(TableQuery { query: self.parser.parse_query()?.into(), column_names, with_data });
        Ok(())
    }

    /// The index of EXECUTE, if the tokens after CREATE are those of CREATE TABLE AS EXECUTE.
    fn execute_after_table(&self) -> Option<usize> {
        let (start, mut depth) = (self.parser.index(), 0);
        let is_at = |at: usize, word: &str| is_word(self.parser.token_at(at), word);
        let mut words = (start..)
            .skip_while(|at| ["GLOBAL", "LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"].iter().any(|word| is_at(*at, word)));
        words.next().filter(|at| is_at(*at, "TABLE"))?;
        let keyword = words.take_while(|at| self.parser.token_at(*at).token != Token::EOF).find(|at| {
            let token = &self.parser.token_at(*at).token;
            depth += i32::from(*token == Token::LParen) - i32::from(*token == Token::RParen);
            depth == 0 && is_at(*at, "AS")
        })?;
        is_at(keyword + 1, "EXECUTE").then_some(keyword + 1)
    }

    pub(super) fn is_table_of_prepared(&self) -> bool {
        self.execute_after_table().is_some()
    }

    /// CREATE TABLE AS EXECUTE, its first word already read. The table is parsed with an empty query.
    pub(super) fn table_of_prepared(&mut self) -> Result<Statement, ParseError> {
        let (read, Some(execute)) = (self.parser.index(), self.execute_after_table()) else { return self.unexpected() };
        let mut table = self.replace_tokens(Vec::new());
        let mut rest = table.split_off(execute);
        let span = rest.remove(0).span;
        let query = [Token::make_keyword("SELECT"), Token::make_keyword("NULL")];
        table.extend(query.map(|token| sqlparser::tokenizer::TokenWithSpan::new(token, span)));
        self.replace_tokens(table.split_off(read));
        let Change::CreateTable(mut create) = self.ddl("CREATE")?.change else { return self.unexpected() };
        self.replace_tokens(rest);
        let Statement::Execute { name, arguments, .. } = self.execute()? else { return self.unexpected() };
        let with_data = self.words(&["WITH", "DATA"]) || !self.words(&["WITH", "NO", "DATA"]);
        create.query.iter_mut().for_each(|query| query.with_data = with_data);
        Ok(Statement::Execute { name, arguments, into: Some(Box::new(TableOfPrepared(create))) })
    }

    /// A statement that begins like a query.
    pub(super) fn query_or_select_into(&mut self) -> Result<Statement, ParseError> {
        let mut query = self.parser.parse_query()?;
        let Some(into) = take_into(&mut query.body) else { return Ok(Statement::Query(query)) };
        let parts = match &into.targets[..] {
            [ast::Expr::Identifier(name)] => vec![name.clone()],
            [ast::Expr::CompoundIdentifier(parts)] => parts.clone(),
            _ => return Err(Error::syntax("SELECT INTO takes the name of one table").into()),
        };
        let persistence = match (into.temporary, into.unlogged) {
            (true, _) => Persistence::Temporary,
            (false, true) => Persistence::Unlogged,
            (false, false) => Persistence::Permanent,
        };
        let mut create = CreateTable::new(persistence.qualify(TableName::new(&parts.into(), self.positions)?)?, false);
        create.is_unlogged = matches!(persistence, Persistence::Unlogged);
        create.query = Some(TableQuery { query: query.into(), column_names: Vec::new(), with_data: true });
        let change = Change::CreateTable(create);
        Ok(Statement::Ddl(Box::new(Ddl { tag: "SELECT INTO", concurrently: false, change })))
    }

    /// The columns, constraints and LIKE clauses in parentheses.
    fn table_elements(&mut self, create: &mut CreateTable) -> Result<(), ParseError> {
        if self.parser.consume_tokens(&[Token::LParen, Token::RParen]) {
            return Ok(());
        }
        let element = |reader: &mut Self| {
            match reader.constraint()? {
                Some(constraint) => create.constraints.push(constraint),
                None if reader.word("LIKE") => create.likes.push(reader.like(create.columns.len())?),
                None => create.columns.push(reader.column(&mut create.constraints)?),
            }
            Ok(())
        };
        self.in_parentheses(|reader| reader.list(element)).map(drop)
    }

    fn like(&mut self, columns_before: usize) -> Result<Like, ParseError> {
        let (source, mut included) = (self.table_name()?, Vec::new());
        loop {
            let includes = self.word("INCLUDING");
            if !includes && !self.word("EXCLUDING") {
                return Ok(Like { source, columns_before, included });
            }
            let named = if self.word("ALL") {
                LIKE_OPTIONS.map(|(_, option)| option).to_vec()
            } else if let Some((_, option)) = LIKE_OPTIONS.into_iter().find(|(word, _)| self.word(word)) {
                vec![option]
            } else if ["COMPRESSION", "STATISTICS", "STORAGE"].into_iter().any(|word| self.word(word)) {
                Vec::new()
            } else {
                return self.unexpected();
            };
            included.retain(|option| !named.contains(option));
            included.extend(named.into_iter().filter(|_| includes));
        }
    }

    /// The clauses after the columns. The distribution may come before or after PostgreSQL's.
    fn table_options(&mut self, create: &mut CreateTable) -> Result<(), ParseError> {
        create.distribute_by = self.distribution()?;

        create.partition_by = self.partition_by()?;
        self.access_method(&["USING"])?;
        if !self.words(&["WITHOUT", "OIDS"]) {
            create.options = self.table_parameters()?;
        }
        if self.words(&["ON", "COMMIT"]) {
            create.on_commit = Some(if self.words(&["PRESERVE", "ROWS"]) {
                OnCommit::PreserveRows
            } else if self.words(&["DELETE", "ROWS"]) {
                OnCommit::DeleteRows
            } else {
                self.expect_word("DROP").map(|()| OnCommit::Drop)?
            });
        }
        self.tablespace(&["TABLESPACE"])?;
        if create.distribute_by.is_none() {
            create.distribute_by = self.distribution()?;
        }
        Ok(())
    }

    pub(super) fn distribution(&mut self) -> Result<Option<DistributeBy>, ParseError> {
        if !self.word("DISTRIBUTE") {
            return Ok(self.word("DUPLICATE").then_some(DistributeBy::Duplicate));
        }
        self.expect_word("BY")?;
        if self.word("REFERENCE") {
            let key = self.peek_parenthesis().then(|| self.in_parentheses(Self::identifier)).transpose()?;
            return Ok(Some(DistributeBy::Reference(key)));
        }
        if self.word("HOME") {
            let slot = self.in_parentheses(|reader| {
                let Token::Number(digits, _) = &reader.parser.peek_token_ref().token else {
                    return reader.unexpected();
                };
                let Ok(slot) = digits.parse() else { return reader.unexpected() };
                reader.parser.advance_token();
                Ok(slot)
            })?;
            return Ok(Some(DistributeBy::Home(slot)));
        }
        self.expect_word("HASH")?;
        Ok(Some(DistributeBy::Hash(self.names_in_parentheses()?)))
    }
}
