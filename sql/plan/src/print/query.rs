//! Prints the query of a view as `pg_get_viewdef` does: with the current names, and in PostgreSQL's layout.
//!
//! The printer walks the stored syntax tree, and keeps a binder at the same query level to resolve each name. Creating
//! a view from the result gives the same view. The [statements] of a routine are printed likewise.

mod expressions;
mod from;
mod keyword_calls;
mod names;
mod sql_json;
mod statements;

use names::LevelNames;
use sqlparser::ast::{self, SelectItem, SetExpr};

use super::definitions::{Precedence, Printer};
use crate::bind::binder::{Binder, strip_parentheses};
use crate::bind::expressions::records::is_all_fields;
use crate::bind::level::{Level, Star};
use crate::bind::name_scope::Clause;
use crate::bind::queries::locking::strength_and_names;
use crate::bind::queries::output::order_expressions;
use crate::bind::queries::select::bare_query;
use crate::bind::queries::with::materialization::WithOwner;
use crate::bind::row_security::definition::parse_condition;
use crate::bind::views::pinned::stored_query;
use crate::catalog::{PolicyCondition, Table};
use crate::keywords::quote_ident;
use crate::logical::expression::Expr;
use crate::parse::cte_clauses::SearchAndCycle;
use crate::parse::syntax::DeepCopy;
use crate::parse::{column_name, fold, is_modifying, modifying_statement, sort_order};
use crate::types::Type;

/// Stands for a line break of the layout until the text is complete. No name or literal contains it.
const BREAK: char = '\0';
/// The indentation of a nested query.
const STEP: isize = 8;

/// The state of printing a query.
#[derive(Default)]
pub(crate) struct Layout {
    indent: isize,
    /// Lists are wrapped at this column.
    width: Option<usize>,
    /// One for each level of the binder, the outermost first.
    levels: Vec<LevelNames>,
    /// The CTEs in scope.
    ctes: Vec<String>,
    /// The outermost level is the table of a policy, whose columns need a qualifier only in subqueries.
    is_of_policy: bool,
    /// In the body of a routine: its name, and those of its input parameters.
    routine: Option<(String, Vec<Option<String>>)>,
}

/// The requirements on the result columns of a query.
#[derive(Clone, Copy, Default)]
struct ResultColumns<'r> {
    /// The names that they must have, if not their own.
    names: &'r [String],
    /// The types that a set operation gives to their literals.
    types: &'r [Type],
    are_names_visible: bool,
}

/// A printed item of a select list.
struct Item {
    text: String,
    name: String,
    /// The name that the text has without AS, if it is a column.
    own_name: Option<String>,
    /// The text as a key of ORDER BY or GROUP BY.
    key: String,
}

impl Binder<'_> {
    /// See [`crate::context::CatalogInfo::view_definition`].
    pub fn print_view(mut self, table: &Table, pretty: bool, width: Option<usize>) -> Option<String> {
        let view = table.view.as_ref()?;
        let query = stored_query(&view.query, &view.names).ok()?;
        (self.mode.pinned, self.mode.is_describe_only) = (Some(view.names.clone()), true);
        let layout = Layout { width, levels: vec![LevelNames::default()], ..Layout::default() };
        let mut printer = Printer { binder: self, pretty, layout: Some(layout), is_of_domain: false, depth: 0 };
        let names = Vec::from_iter(table.columns.iter().map(|column| column.name.clone()));
        let text = printer.query(&query, ResultColumns { names: &names, types: &[], are_names_visible: true })?;
        Some(printer.binder.with_visible_collations(with_line_breaks(&text) + ";"))
    }

    /// See [`crate::context::CatalogInfo::policy_definition`].
    pub fn print_policy(mut self, table: &Table, condition: &PolicyCondition) -> Option<String> {
        let parsed = parse_condition(condition).ok()?;
        (self.mode.pinned, self.mode.is_describe_only) = (Some(condition.names.clone().into()), true);
        self.level = Level::of_policy(table, &condition.table);
        let layout = Layout {
            width: Some(0),
            levels: vec![LevelNames::of_table(table)],
            is_of_policy: true,
            ..Layout::default()
        };
        let mut printer = Printer { binder: self, pretty: false, layout: Some(layout), is_of_domain: false, depth: 0 };
        printer.condition(&parsed, Precedence::Lowest).map(|text| with_line_breaks(&text))
    }
}

fn with_line_breaks(text: &str) -> String {
    Vec::from_iter(text.split(BREAK).map(|line| line.trim_end_matches(' '))).join("\n")
}

fn has_clauses(query: &ast::Query) -> bool {
    query.with.is_some()
        || query.order_by.is_some()
        || query.limit_clause.is_some()
        || query.fetch.is_some()
        || !query.locks.is_empty()
}

fn without_parentheses(mut body: &SetExpr) -> &SetExpr {
    while let SetExpr::Query(inner) = body
        && !has_clauses(inner)
    {
        body = &inner.body;
    }
    body
}

fn quoted_list<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    Vec::from_iter(names.into_iter().map(|name| quote_ident(name))).join(", ")
}

impl Printer<'_> {
    /// Prints a part of a table's expression whose form only the printer of queries knows.
    pub(crate) fn as_in_query(&mut self, expr: &ast::Expr) -> Option<(String, Precedence)> {
        let [relation] = &self.binder.level.relations[..] else { return None };
        let levels = vec![LevelNames::of_table(self.binder.catalog.table_by_id(relation.table)?)];
        self.layout = Some(Layout { width: Some(0), levels, is_of_policy: true, ..Layout::default() });
        let piece = self.piece(expr);
        self.layout = None;
        piece.map(|(text, precedence)| (with_line_breaks(&text), precedence))
    }

    fn layout(&mut self) -> &mut Layout {
        self.layout.get_or_insert_default()
    }

    /// `word` on a new line. The indentation changes `before` and `after` it, and `extra` counts only for this line.
    fn line(&mut self, word: &str, before: isize, after: isize, extra: usize) -> String {
        let indent = self.layout().indent + before;
        self.layout().indent = (indent + after).max(0);
        format!("{BREAK}{}{word}", " ".repeat(usize::try_from(indent).unwrap_or(0) + extra))
    }

    fn clause(&mut self, word: &str, extra: usize) -> String {
        self.line(word, -STEP, STEP, extra)
    }

    /// Appends an item of a list after a comma, on a new line if it does not fit.
    fn append_wrapped(&mut self, text: &mut String, item: &str, forces_break: bool) {
        text.push_str(", ");
        let length = text.rsplit(BREAK).next().map_or(0, str::len) + item.len();
        if self.layout().width.is_some_and(|width| forces_break || length > width) && !item.starts_with(BREAK) {
            text.push_str(&self.clause("", 4));
        }
        text.push_str(item);
    }

    /// A query in parentheses, one level further in.
    fn subquery(&mut self, query: &ast::Query, are_names_visible: bool) -> Option<String> {
        self.binder.outer.push(std::mem::replace(&mut self.binder.level, Level::new(None, Clause::From)));
        self.layout().levels.push(LevelNames::default());
        let text = self.query(query, ResultColumns { are_names_visible, ..ResultColumns::default() });
        self.layout().levels.pop();
        self.binder.level = self.binder.outer.pop()?;
        Some(format!("({})", text?))
    }

    fn query(&mut self, query: &ast::Query, results: ResultColumns<'_>) -> Option<String> {
        let around = (self.layout().indent, self.layout().ctes.len(), self.binder.visible_ctes.len());
        let text = stacker::maybe_grow(256 << 10, 2 << 20, || self.query_clauses(query, results));
        self.layout().indent = around.0;
        self.layout().ctes.truncate(around.1);
        self.binder.visible_ctes.truncate(around.2);
        text
    }

    fn query_clauses(&mut self, query: &ast::Query, results: ResultColumns<'_>) -> Option<String> {
        let mut text =
            query.with.as_ref().map_or(Some(String::new()), |with| self.with_before(with, Some(&query.body)))?;
        if is_modifying(query) {
            return Some(text + &self.row_change(&modifying_statement(query).ok()?)?);
        }
        let items = match without_parentheses(&query.body) {
            // The keys of an outer ORDER BY name result columns, which the select list resolves in the same way.
            SetExpr::Select(select) => Some(self.select(select, results, &mut text)?),
            SetExpr::Table(table) => {
                let parts = table.schema_name.iter().chain(&table.table_name).map(|part| quote_ident(&fold(part)));
                let whole = format!("(SELECT * FROM {})", Vec::from_iter(parts).join("."));
                let ast::Expr::Subquery(whole) = crate::parse::parse_expression(&whole).ok()? else { return None };
                Some(self.select(whole.body.as_select()?, results, &mut text)?)
            }
            SetExpr::Values(values) => {
                text += &self.values(values, results)?;
                None
            }
            body => {
                let types = Vec::from_iter(self.binder.arm(body).ok()?.columns.iter().map(|it| it.ty.clone()));
                text += &self.set_term(body, ResultColumns { types: &types, ..results })?;
                None
            }
        };
        let mut keys = Vec::new();
        for key in order_expressions(query).ok()? {
            let shown = match &items {
                Some(items) => self.key(&key.expr, items, false)?,
                None => {
                    let columns = self.binder.arm(&query.body).ok()?.columns;
                    let own = Vec::from_iter((0..columns.len()).map(Expr::Column));
                    (self.binder.output_reference(&key.expr, &columns, &own, "").ok()?? + 1).to_string()
                }
            };
            keys.push(shown + &direction(key)?);
        }
        if !keys.is_empty() {
            text += &(self.clause(" ORDER BY ", 1) + &keys.join(", "));
        }
        text += &self.limits(query)?;
        Some(text + &self.locks(query))
    }

    /// As in PostgreSQL, the relations of the main query have the first choice of names.
    fn with_before(&mut self, with: &ast::With, body: Option<&SetExpr>) -> Option<String> {
        let around = (self.layout().ctes.len(), self.binder.visible_ctes.len());
        *self.layout().levels.last_mut()? = LevelNames::default();
        if let Some(SetExpr::Select(select)) = body.map(without_parentheses) {
            self.bind_with(with)?;
            self.layout().ctes.extend(with.cte_tables.iter().map(|cte| fold(&cte.alias.name)));
            self.binder.level = Level::new(None, Clause::From);
            self.binder.bind_from(&select.from).ok()?;
            self.name_relations(&select.from)?;
            self.layout().ctes.truncate(around.0);
            self.binder.visible_ctes.truncate(around.1);
        }
        self.binder.level = Level::new(None, Clause::From);
        self.binder.outer.push(Level::new(None, Clause::From));
        self.layout().levels.push(LevelNames::default());
        let text = self.with_clause(with);
        self.layout().levels.pop();
        self.binder.outer.pop();
        text
    }

    fn bind_with(&mut self, with: &ast::With) -> Option<()> {
        // The text has been checked, so a data-modifying CTE is in a position that allows it.
        self.binder.bind_with(with, WithOwner::None, true).ok()
    }

    fn with_clause(&mut self, with: &ast::With) -> Option<String> {
        let visible = self.binder.visible_ctes.len();
        self.bind_with(with)?;
        let names = Vec::from_iter(with.cte_tables.iter().map(|cte| fold(&cte.alias.name)));
        // Without RECURSIVE, each CTE sees only the earlier ones.
        let mut later =
            self.binder.visible_ctes.split_off(if with.recursive { self.binder.visible_ctes.len() } else { visible });
        if with.recursive {
            self.layout().ctes.extend(names.clone());
        }
        self.layout().indent += STEP;
        let mut parts = Vec::new();
        for (at, (cte, name)) in with.cte_tables.iter().zip(names).enumerate() {
            if SearchAndCycle::of(cte).is_some() {
                continue;
            }
            let clauses = with.cte_tables.get(at + 1).and_then(SearchAndCycle::of);
            let outside = clauses.as_ref().map(|clauses| self.binder.hide_added_columns(&name, clauses));
            let columns = Vec::from_iter(cte.alias.columns.iter().map(|column| fold(&column.name)));
            let columns = if columns.is_empty() { String::new() } else { format!("({})", quoted_list(&columns)) };
            let how = cte.materialized.as_ref().map_or_else(String::new, |how| format!("{how} "));
            let query =
                self.query(&cte.query, ResultColumns { are_names_visible: true, ..ResultColumns::default() })?;
            let line = self.line("", 0, 0, 0);
            if let Some(outside) = outside {
                self.binder.visible_ctes = outside;
            }
            let clauses = clauses.map(|clauses| clauses.to_string()).unwrap_or_default();
            parts.push(format!("{}{columns} AS {how}({line}{query}{line}){clauses}", quote_ident(&name)));
            if !with.recursive {
                self.binder.visible_ctes.push(later.remove(0));
                self.layout().ctes.push(name);
            }
        }
        let keyword = if with.recursive { "WITH RECURSIVE" } else { "WITH" };
        Some(format!(" {keyword} {}{}", parts.join(", "), self.line("", -STEP, 0, 0)))
    }

    fn set_term(&mut self, term: &SetExpr, results: ResultColumns<'_>) -> Option<String> {
        let (left, op, set_quantifier, right) = match without_parentheses(term) {
            SetExpr::SetOperation { left, op, set_quantifier, right } => (left, op, set_quantifier, right),
            SetExpr::Query(inner) => return Some(format!("({})", self.query(inner, results)?)),
            other => return self.query(&bare_query(other.deep_copy()), results),
        };
        let kind = |term: &SetExpr| match without_parentheses(term) {
            SetExpr::SetOperation { op, set_quantifier, .. } => Some((*op, *set_quantifier == ast::SetQuantifier::All)),
            _ => None,
        };
        let side = |printer: &mut Self, side: &SetExpr, results: ResultColumns<'_>| {
            let mut types = results.types.to_vec();
            if kind(side).is_some() {
                types = printer.binder.arm(side).ok()?.columns.iter().map(|column| column.ty.clone()).collect();
            }
            stacker::maybe_grow(256 << 10, 2 << 20, || {
                printer.set_term(side, ResultColumns { types: &types, ..results })
            })
        };
        let mut text = String::new();
        if kind(left).is_some() && kind(left) != kind(term) {
            text += &format!("({}{}", self.line("", STEP, 0, 0), side(self, left, results)?);
            text += &self.line(") ", -STEP, 0, 0);
        } else {
            text += &(side(self, left, results)? + &self.line("", 0, 0, 0));
        }
        text += &format!("{op} {}", if *set_quantifier == ast::SetQuantifier::All { "ALL " } else { "" });
        let results = ResultColumns { are_names_visible: false, ..results };
        if kind(right).is_none() {
            return Some(text + &self.line("", 0, 0, 0) + &side(self, right, results)?);
        }
        text += &format!("({}{}", self.line("", STEP, 0, 0), side(self, right, results)?);
        Some(text + &self.line(")", -STEP, 0, 0))
    }

    fn values(&mut self, values: &ast::Values, results: ResultColumns<'_>) -> Option<String> {
        self.binder.level = Level::new(None, Clause::Values);
        *self.layout().levels.last_mut()? = LevelNames::default();
        self.layout().indent += STEP;
        let (_, columns) = self.binder.value_rows(values).ok()?;
        let mut rows = Vec::new();
        for row in crate::parse::long_list::rows(values) {
            let row = row.ok()?;
            let items = row.iter().zip(&columns).map(|(value, column)| self.list_item(value, &column.ty));
            rows.push(format!("({})", items.collect::<Option<Vec<_>>>()?.join(",")));
        }
        let list = format!(" VALUES {}", rows.join(", "));
        if !results.are_names_visible || results.names.iter().zip(&columns).all(|(name, own)| *name == own.name) {
            return Some(list);
        }
        let mut text = " SELECT ".to_owned();
        for (at, (name, own)) in results.names.iter().zip(&columns).enumerate() {
            let item = format!("\"*VALUES*\".{} AS {}", own.name, quote_ident(name));
            if at == 0 { text += &item } else { self.append_wrapped(&mut text, &item, false) }
        }
        Some(format!("{text}{}({}) \"*VALUES*\"", self.clause(" FROM ", 2), list.trim_start()))
    }

    fn select(&mut self, select: &ast::Select, results: ResultColumns<'_>, text: &mut String) -> Option<Vec<Item>> {
        self.binder.level = Level::new(None, Clause::From);
        self.binder.bind_from(&select.from).ok()?;
        self.binder.define_windows(&select.named_window).ok()?;
        self.binder.level.scope = Clause::Output.into();
        self.name_relations(&select.from)?;
        self.layout().indent += STEP;
        let mut items = Vec::new();
        for item in &select.projection {
            self.select_item(item, results.types, &mut items)?;
        }
        *text += " SELECT";
        match &select.distinct {
            Some(ast::Distinct::Distinct) => *text += " DISTINCT",
            Some(ast::Distinct::On(keys)) => *text += &format!(" DISTINCT ON ({})", self.keys(keys, &items, false)?),
            _ => {}
        }
        let mut was_multiline = false;
        for (at, item) in items.iter().enumerate() {
            let name = results.names.get(at).unwrap_or(&item.name);
            let implied = item.own_name.as_deref().or((!results.are_names_visible).then_some("?column?"));
            let alias = if implied == Some(name) { String::new() } else { format!(" AS {}", quote_ident(name)) };
            let shown = format!("{}{alias}", item.text);
            if at == 0 {
                *text += &format!(" {shown}")
            } else {
                self.append_wrapped(text, &shown, was_multiline)
            }
            was_multiline = shown.trim_start_matches(BREAK).contains(BREAK);
        }
        self.append_from(&select.from, text)?;
        if let Some(condition) = &select.selection {
            *text += &(self.clause(" WHERE ", 1) + &self.condition(condition, Precedence::Lowest)?);
        }
        if let ast::GroupByExpr::Expressions(keys, _) = &select.group_by
            && !keys.is_empty()
        {
            let (is_distinct, keys) = crate::parse::query_clauses::split_distinct(keys);
            let clause = if is_distinct { " GROUP BY DISTINCT " } else { " GROUP BY " };
            *text += &(self.clause(clause, 1) + &self.keys(keys, &items, true)?);
        }
        if let Some(condition) = &select.having {
            *text += &(self.clause(" HAVING ", 0) + &self.condition(condition, Precedence::Lowest)?);
        }
        for (at, ast::NamedWindowDefinition(name, window)) in select.named_window.iter().enumerate() {
            let separator = if at == 0 { self.clause(" WINDOW ", 1) } else { ", ".to_owned() };
            let window = match window {
                ast::NamedWindowExpr::NamedWindow(other) => format!("({})", quote_ident(&fold(other))),
                ast::NamedWindowExpr::WindowSpec(window) => self.window(window)?,
            };
            *text += &format!("{separator}{} AS {window}", quote_ident(&fold(name)));
        }
        Some(items)
    }

    fn select_item(&mut self, item: &SelectItem, types: &[Type], items: &mut Vec<Item>) -> Option<()> {
        let mut depth = self.binder.outer.len();
        let stars = match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } if is_all_fields(expr) => {
                for (name, text) in self.fields(expr)? {
                    items.push(Item { key: text.clone(), text, name, own_name: None });
                }
                return Some(());
            }
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                let alias = if let SelectItem::ExprWithAlias { alias, .. } = item { Some(fold(alias)) } else { None };
                let name = alias.or_else(|| column_name(expr)).unwrap_or_else(|| "?column?".to_owned());
                let text = self.list_item(expr, types.get(items.len()).unwrap_or(&Type::Text))?;
                let own_name = self.column_reference(expr).map(|(_, name)| name);
                items.push(Item { key: self.key_text(expr, text.clone()), text, name, own_name });
                return Some(());
            }
            SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                if let Some(fields) = self.binder.variable_fields(name).ok()? {
                    return fields
                        .into_iter()
                        .try_for_each(|it| self.select_item(&SelectItem::UnnamedExpr(it), types, items));
                }
                self.binder.level.columns_of_join(name).or_else(|| {
                    let relation;
                    (depth, relation) = self.binder.level_of_wildcard(name).ok()?;
                    let level = self.binder.outer.get(depth).unwrap_or(&self.binder.level);
                    let columns = level.relations[relation].visible_columns();
                    Some(columns.into_iter().map(|column| Star::Column { relation, column }).collect())
                })?
            }
            _ => self.binder.level.star.clone(),
        };
        let levels = &self.layout.as_ref()?.levels;
        let (level, names) = match self.binder.outer.get(depth) {
            Some(outer) => (outer, levels.get(depth)),
            None => (&self.binder.level, levels.last()),
        };
        for star in stars {
            if level.is_unexpanded(star) {
                continue;
            }
            let name = level.star_name(star).to_owned();
            let (text, own_name) = names?.reference(star)?;
            items.push(Item { key: text.clone(), text, name, own_name: Some(own_name) });
        }
        Some(())
    }

    /// A key of ORDER BY, DISTINCT ON or GROUP BY, which may name an item of the select list.
    fn key(&mut self, key: &ast::Expr, items: &[Item], is_group_key: bool) -> Option<String> {
        let sets = |printer: &mut Self, word: &str, sets: &[Vec<ast::Expr>], is_bare: bool| {
            let set = |set: &Vec<ast::Expr>| {
                let keys = printer.keys(set, items, true)?;
                let is_nested = matches!(&set[..], [ast::Expr::Function(call)] if is_rollup_or_cube(call));
                Some(if set.len() == 1 && (is_bare || is_nested) { keys } else { format!("({keys})") })
            };
            Some(format!("{word}({})", sets.iter().map(set).collect::<Option<Vec<_>>>()?.join(", ")))
        };
        let item = match key {
            ast::Expr::GroupingSets(list) => return sets(self, "GROUPING SETS ", list, false),
            ast::Expr::Rollup(list) => return sets(self, "ROLLUP", list, true),
            ast::Expr::Cube(list) => return sets(self, "CUBE", list, true),
            ast::Expr::Tuple(keys) if is_group_key => return Some(format!("({})", self.keys(keys, items, true)?)),
            ast::Expr::Function(call) if is_group_key && is_rollup_or_cube(call) => {
                let ast::FunctionArguments::List(list) = &call.args else { return None };
                let keys = list.args.iter().map(|argument| match argument {
                    ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(key)) => Some(vec![key.deep_copy()]),
                    _ => None,
                });
                return sets(self, &call.name.to_string().to_uppercase(), &keys.collect::<Option<Vec<_>>>()?, true);
            }
            ast::Expr::Identifier(ident) => {
                let name = fold(ident);
                let is_input = is_group_key && !self.binder.level.candidates(None, &name).ok()?.is_empty();
                items.iter().find(|item| !is_input && item.name == name)
            }
            ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(number, _), .. }) => {
                items.get(number.parse::<usize>().ok()?.checked_sub(1)?)
            }
            _ => None,
        };
        if let Some(item) = item {
            return Some(item.key.clone());
        }
        let text = self.operand(key, Precedence::Lowest)?;
        Some(self.key_text(key, text))
    }

    fn keys(&mut self, keys: &[ast::Expr], items: &[Item], are_group_keys: bool) -> Option<String> {
        Some(keys.iter().map(|key| self.key(key, items, are_group_keys)).collect::<Option<Vec<_>>>()?.join(", "))
    }

    /// Keeps the text of a key from being read as the number of a column.
    fn key_text(&mut self, key: &ast::Expr, text: String) -> String {
        match strip_parentheses(key) {
            _ if text.parse::<i32>().is_ok() => format!("{text}::integer"),
            _ if text.parse::<f64>().is_ok() => format!("{text}::numeric"),
            ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_) | ast::Expr::Value(_) => text,
            ast::Expr::Function(_) | ast::Expr::Extract { .. } => format!("({text})"),
            _ if self.pretty => format!("({text})"),
            _ => text,
        }
    }

    fn limits(&mut self, query: &ast::Query) -> Option<String> {
        let (mut text, mut limit) = (String::new(), None);
        if let Some(ast::LimitClause::LimitOffset { limit: count, offset, .. }) = &query.limit_clause {
            limit = count.as_ref();
            if let Some(offset) = offset {
                text += &(self.clause(" OFFSET ", 0) + &self.literal_as(&offset.value, &Type::Int64)?);
            }
        }
        let one = ast::Expr::value(ast::Value::Number("1".to_owned(), false));
        let Some(count) = limit.or(query.fetch.as_ref().map(|fetch| fetch.quantity.as_ref().unwrap_or(&one))) else {
            return Some(text);
        };
        let count = self.literal_as(count, &Type::Int64)?;
        Some(match query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties) {
            true => format!("{text}{}{count} ROWS WITH TIES", self.clause(" FETCH FIRST ", 0)),
            false => text + &self.clause(" LIMIT ", 0) + &count,
        })
    }

    fn locks(&mut self, query: &ast::Query) -> String {
        let mut text = String::new();
        for lock in &query.locks {
            let (strength, names) = strength_and_names(lock);
            let of = names.map(|names| Vec::from_iter(names.iter().filter_map(|it| it.as_ident().map(fold))));
            let wait = lock.nonblock.as_ref().map_or_else(String::new, |how| format!(" {how}"));
            for at in 0..self.binder.level.relations.len() {
                let relation = &self.binder.level.relations[at];
                if of.as_ref().map_or(relation.table != 0, |of| of.contains(&relation.alias)) {
                    let name = self.layout().levels.last().map(|names| names.alias(at)).unwrap_or_default();
                    text += &format!("{} OF {name}{wait}", self.clause(&format!(" {}", strength.clause()), 0));
                }
            }
        }
        text
    }
}

fn is_rollup_or_cube(call: &ast::Function) -> bool {
    ["rollup", "cube"].iter().any(|word| call.name.to_string().eq_ignore_ascii_case(word))
}

/// The options of a sort key that differ from the defaults.
fn direction(key: &ast::OrderByExpr) -> Option<String> {
    let order = sort_order(&key.options).ok()?;
    let sort = match (order.is_bytewise, order.descending) {
        (false, false) => "",
        (false, true) => " DESC",
        (true, false) => " USING ~<~",
        (true, true) => " USING ~>~",
    };
    let nulls = match order.nulls_first {
        first if first == order.descending => "",
        true => " NULLS FIRST",
        false => " NULLS LAST",
    };
    Some(format!("{sort}{nulls}"))
}
