//! CREATE INDEX, and the parts of an index that UNIQUE and ON CONFLICT share with it.

use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::ddl::{Change, Ddl, IndexDefinition, IndexElement, Indexed, Names};
use super::{Reader, Stop, fold, stored};
use crate::error::Error;

impl Reader<'_> {
    /// `[GLOBAL] [UNIQUE] INDEX …`, behind CREATE.
    pub(super) fn create_index(&mut self) -> Result<Ddl, Stop> {
        let (global, unique) = (self.word("GLOBAL"), self.word("UNIQUE"));
        self.expect_word("INDEX")?;
        let concurrently = self.word("CONCURRENTLY");
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = (if_not_exists || !self.sees("ON")).then(|| self.identifier()).transpose()?;
        self.expect_word("ON")?;
        let only = self.word("ONLY");
        let table = self.table_name()?;
        if self.word("USING") {
            let method = self.identifier()?;
            if !matches!(method.as_str(), "btree" | "hash") {
                let hint = "Omit the USING clause to create a btree index, or do without the index.";
                return Err(Error::unsupported(format_args!("index method {method}"), hint).into());
            }
        }
        let keys = self.index_elements()?;
        let include = self.include()?;
        let nulls_not_distinct = self.nulls_not_distinct();
        self.storage_parameters()?;
        self.tablespace(&["TABLESPACE"])?;
        let index = IndexDefinition { unique, nulls_not_distinct, global, keys, include, predicate: self.predicate()? };
        Ok(Ddl {
            tag: "CREATE INDEX",
            concurrently,
            change: Change::CreateIndex { table, name, if_not_exists, index, only },
        })
    }

    pub(super) fn index_elements(&mut self) -> Result<Vec<IndexElement>, Stop> {
        self.in_parentheses(|reader| reader.list(Self::index_element))
    }

    pub(super) fn index_element(&mut self) -> Result<IndexElement, Stop> {
        let is_call = matches!(self.parser.peek_nth_token_ref(1).token, Token::LParen | Token::Period);
        let indexed = if is_call || self.sees_parenthesis() {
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
        let position = self.position();
        if let Some(name) = self.collation()?.filter(|name| !super::is_byte_order(name)) {
            let hint = "Omit COLLATE. Indexes are in byte order, and serve equality in every collation.";
            return Err(Error::unsupported(format_args!("collation \"{name}\" in an index"), hint)
                .located(position)
                .into());
        }
        let has_class = matches!(self.parser.peek_token_ref().token, Token::Word(_))
            && !["ASC", "DESC", "NULLS"].iter().any(|word| self.sees(word));
        let class = has_class.then(|| self.table_name()).transpose()?.map(|class| class.name);
        let descending = !self.word("ASC") && self.word("DESC");
        let nulls_first = !self.words(&["NULLS", "LAST"]) && (self.words(&["NULLS", "FIRST"]) || descending);
        Ok(IndexElement { indexed, class, descending, nulls_first })
    }

    pub(super) fn include(&mut self) -> Result<Names, Stop> {
        if self.word("INCLUDE") { self.names_in_parentheses() } else { Ok(Names::new()) }
    }

    pub(super) fn nulls_not_distinct(&mut self) -> bool {
        !self.words(&["NULLS", "DISTINCT"]) && self.words(&["NULLS", "NOT", "DISTINCT"])
    }

    pub(super) fn predicate(&mut self) -> Result<Option<String>, Stop> {
        self.word("WHERE").then(|| self.stored_expression()).transpose()
    }
}
