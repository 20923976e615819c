//! CREATE INDEX, and the parts of an index that UNIQUE and ON CONFLICT share with it.

use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::ddl::{
    AccessMethod, Change, Ddl, IndexDefinition, IndexElement, IndexMethod, Indexed, Names, Rule, option_list,
};
use super::{ParseError, Reader, fold, stored};
use crate::error::{Error, SqlState};

/// The options of the operator classes that have any.
const CLASS_OPTIONS: &[&str] = &["false_positive_rate", "n_distinct_per_range", "siglen", "values_per_range"];

impl Reader<'_> {
    /// `[GLOBAL] [UNIQUE] INDEX …`, after CREATE.
    pub(super) fn create_index(&mut self) -> Result<Ddl, ParseError> {
        let (global, unique) = (self.word("GLOBAL"), self.word("UNIQUE"));
        self.expect_word("INDEX")?;
        let concurrently = self.word("CONCURRENTLY");
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = (if_not_exists || !self.peek_word("ON")).then(|| self.identifier()).transpose()?;
        self.expect_word("ON")?;
        let only = self.word("ONLY");
        let table = self.table_name()?;
        let kind = if self.word("USING") { self.index_method()? } else { AccessMethod::Btree };
        let keys = self.index_elements()?;
        let include = self.include()?;
        let nulls_not_distinct = self.nulls_not_distinct();
        let method = IndexMethod { kind, options: self.index_parameters(kind)? };
        self.tablespace(&["TABLESPACE"])?;
        let predicate = self.predicate()?;
        let index = IndexDefinition { method, unique, nulls_not_distinct, global, keys, include, predicate };
        Ok(Ddl {
            tag: "CREATE INDEX",
            concurrently,
            change: Change::CreateIndex { table, name, if_not_exists, index, only },
        })
    }

    /// The rest of a constraint that begins with EXCLUDE.
    pub(super) fn exclusion(&mut self) -> Result<Rule, ParseError> {
        let kind = if self.word("USING") { self.index_method()? } else { AccessMethod::Btree };
        let element = |reader: &mut Self| Ok((reader.index_element()?, reader.exclusion_operator()?));
        let (keys, operators) = self.in_parentheses(|reader| reader.list(element))?.into_iter().unzip();
        let include = self.include()?;
        let method = IndexMethod { kind, options: self.index_parameters(kind)? };
        self.tablespace(&["USING", "INDEX", "TABLESPACE"])?;
        let predicate = self.word("WHERE").then(|| self.in_parentheses(Self::stored_expression)).transpose()?;
        Ok(Rule::Exclude(IndexDefinition { method, keys, include, predicate, ..Default::default() }, operators))
    }

    /// `WITH op` or `WITH OPERATOR(schema.op)`
    fn exclusion_operator(&mut self) -> Result<String, ParseError> {
        let symbol = |reader: &mut Self| {
            if reader.parser.peek_nth_token_ref(1).token == Token::Period {
                reader.identifier()?;
                reader.parser.next_token();
            }
            let symbol = reader.parser.peek_token_ref().token.to_string();
            if !symbol.chars().all(|character| "+-*/<>=~!@#%^&|`?".contains(character)) {
                return reader.unexpected();
            }
            reader.parser.next_token();
            Ok(symbol)
        };
        self.expect_word("WITH")?;
        if self.word("OPERATOR") { self.in_parentheses(symbol) } else { symbol(self) }
    }

    fn index_method(&mut self) -> Result<AccessMethod, ParseError> {
        let name = self.identifier()?;
        AccessMethod::ALL.into_iter().find(|method| method.name() == name).ok_or_else(|| {
            let names = AccessMethod::ALL.map(AccessMethod::name).join(", ");
            Error::new(SqlState::UNDEFINED_OBJECT, format!("access method \"{name}\" does not exist"))
                .with_hint(format!("The index methods are {names}."))
                .into()
        })
    }

    /// `[WITH (name [= value], …)]`. Returns the parameters that the catalog keeps.
    fn index_parameters(&mut self, method: AccessMethod) -> Result<Vec<(String, String)>, ParseError> {
        let known: &[&str] = match method {
            AccessMethod::Btree | AccessMethod::Hash => return self.storage_parameters().map(|()| Vec::new()),
            AccessMethod::Gist => &["buffering", "fillfactor"],
            AccessMethod::Gin => &["fastupdate", "gin_pending_list_limit"],
            AccessMethod::SpGist => &["fillfactor"],
            AccessMethod::Brin => &["autosummarize", "pages_per_range"],
            AccessMethod::Hnsw => &["ef_construction", "m"],
            AccessMethod::IvfFlat => &["lists"],
        };
        if self.word("WITH") { self.index_options(known) } else { Ok(Vec::new()) }
    }

    fn index_options(&mut self, known: &[&str]) -> Result<Vec<(String, String)>, ParseError> {
        let option = |reader: &mut Self| {
            let name = reader.identifier()?;
            if !known.contains(&name.as_str()) {
                let message = format!("unrecognized parameter \"{name}\"");
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).into());
            }
            let has_value = reader.parser.consume_token(&Token::Eq);
            Ok((name, if has_value { reader.setting_value()? } else { "true".to_owned() }))
        };
        self.in_parentheses(|reader| reader.list(option))
    }

    pub(super) fn index_elements(&mut self) -> Result<Vec<IndexElement>, ParseError> {
        self.in_parentheses(|reader| reader.list(Self::index_element))
    }

    pub(super) fn index_element(&mut self) -> Result<IndexElement, ParseError> {
        let is_call = matches!(self.parser.peek_nth_token_ref(1).token, Token::LParen | Token::Period);
        let indexed = if is_call || self.peek_parenthesis() {
            let mut expr = self.parser.parse_expr()?;
            while let ast::Expr::Nested(inner) = expr {
                expr = *inner;
            }
            match expr {
                ast::Expr::Identifier(column) => Indexed::Column(fold(&column)),
                expr => Indexed::Expression(stored::text(expr)),
            }
        } else {
            Indexed::Column(self.identifier()?)
        };
        let collation = self.collation()?;
        let has_class = matches!(self.parser.peek_token_ref().token, Token::Word(_))
            && !["ASC", "DESC", "NULLS", "WITH"].iter().any(|word| self.peek_word(word));
        let mut class = has_class.then(|| self.table_name()).transpose()?.map(|class| class.name);
        if let Some(class) = class.as_mut().filter(|_| self.peek_parenthesis()) {
            *class = format!("{class} {}", option_list(&self.index_options(CLASS_OPTIONS)?));
        }
        let descending = !self.word("ASC") && self.word("DESC");
        let nulls_first = !self.words(&["NULLS", "LAST"]) && (self.words(&["NULLS", "FIRST"]) || descending);
        Ok(IndexElement { indexed, collation, class, descending, nulls_first })
    }

    pub(super) fn include(&mut self) -> Result<Names, ParseError> {
        if self.word("INCLUDE") { self.names_in_parentheses() } else { Ok(Names::new()) }
    }

    pub(super) fn nulls_not_distinct(&mut self) -> bool {
        !self.words(&["NULLS", "DISTINCT"]) && self.words(&["NULLS", "NOT", "DISTINCT"])
    }

    pub(super) fn predicate(&mut self) -> Result<Option<String>, ParseError> {
        self.word("WHERE").then(|| self.stored_expression()).transpose()
    }
}
