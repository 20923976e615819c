//! Prints the statements in the body of a routine: INSERT, UPDATE, DELETE and MERGE, and the routine's parameters.

use sqlparser::ast::{self, SetExpr, TableFactor};

use super::names::LevelNames;
use super::{Layout, ResultColumns, has_clauses, with_line_breaks};
use crate::bind::binder::Binder;
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::catalog::{Routine, Table};
use crate::keywords::quote_ident;
use crate::parse::ddl::{IndexDefinition, Indexed};
use crate::parse::syntax::DeepCopy;
use crate::parse::{Insert, Merge, MergeAction, Statement, fold, long_list, parse_expression, target_subscript};
use crate::print::definitions::{Precedence, Printer};
use crate::types::Type;

impl Binder<'_> {
    /// Prints a statement of `routine` with the current names. With `is_return`, prints only the value that it selects.
    pub(crate) fn print_statement(self, routine: &Routine, statement: &Statement, is_return: bool) -> Option<String> {
        let parameters = routine.inputs().map(|parameter| parameter.name.clone()).collect();
        let layout = Layout {
            levels: vec![LevelNames::default()],
            routine: Some((routine.name.clone(), parameters)),
            ..Layout::default()
        };
        let mut printer = Printer { binder: self, pretty: false, layout: Some(layout), is_of_domain: false, depth: 0 };
        let text = match statement {
            Statement::Query(query) if is_return => {
                let [ast::SelectItem::UnnamedExpr(value)] = &query.body.as_select()?.projection[..] else {
                    return None;
                };
                printer.binder.level = Level::new(None, Clause::Output);
                printer.list_item(value, &Type::Text)?
            }
            Statement::Query(query) => {
                printer.query(query, ResultColumns { are_names_visible: true, ..ResultColumns::default() })?
            }
            Statement::With(with, change) => printer.with_before(with, None)? + &printer.row_change(change)?,
            change => printer.row_change(change)?,
        };
        Some(with_line_breaks(&text).trim_start().to_owned())
    }
}

fn quoted_name(name: &ast::ObjectName) -> Option<String> {
    let parts = name.0.iter().map(|part| part.as_ident().map(|part| quote_ident(&fold(part))));
    Some(parts.collect::<Option<Vec<_>>>()?.join("."))
}

impl Printer<'_> {
    /// A parameter of the routine, or a field of one, in a form that no column can take over.
    pub(super) fn parameter(&self, parts: &[ast::Ident]) -> Option<String> {
        let (layout, variables) = (self.layout.as_ref()?, self.binder.visible_variables()?);
        let ((routine, parameters), names) = (layout.routine.as_ref()?, Vec::from_iter(parts.iter().map(fold)));
        let (slot, length) = variables.resolve(&names)?;
        let text = match parameters.get(slot)? {
            Some(name) if !layout.levels.iter().any(|level| level.has_alias(routine)) => {
                format!("{}.{}", quote_ident(routine), quote_ident(name))
            }
            _ => format!("${}", slot + 1),
        };
        let Some(field) = names.get(length) else { return Some(text) };
        let ty = variables.ty(slot);
        let (_, ordinal) = self.binder.nameable_fields(&ty).into_iter().find(|(name, _)| name == field)?;
        Some(format!("({text}).{}", quote_ident(&ty.fields()?.get(ordinal)?.name)))
    }

    pub(super) fn row_change(&mut self, statement: &Statement) -> Option<String> {
        match statement {
            Statement::Insert(insert) => {
                let expanded = self.binder.with_expanded_records(insert).ok()?;
                self.insert(expanded.as_ref().unwrap_or(insert))
            }
            Statement::Update(update) => {
                let from = match &update.from {
                    Some(ast::UpdateTableFromKind::AfterSet(from) | ast::UpdateTableFromKind::BeforeSet(from)) => from,
                    None => &[][..],
                };
                let (table, target) = self.target(&update.table, from)?;
                Some(format!(
                    " UPDATE {target} SET {}{}{}{}",
                    self.assignments(&table, &update.assignments)?,
                    self.others("FROM", from)?,
                    self.filter(update.selection.as_ref())?,
                    self.returning(update.returning.as_deref())?
                ))
            }
            Statement::Delete(delete) => {
                let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) = &delete.from;
                let using = delete.using.as_deref().unwrap_or_default();
                let (_, target) = self.target(from.first()?, using)?;
                Some(format!(
                    " DELETE FROM {target}{}{}{}",
                    self.others("USING", using)?,
                    self.filter(delete.selection.as_ref())?,
                    self.returning(delete.returning.as_deref())?
                ))
            }
            Statement::Merge(merge) => self.merge(merge),
            _ => None,
        }
    }

    /// Enters the level of a statement's target and the relations beside it. Returns the table, and its printed name.
    fn target(&mut self, target: &ast::TableWithJoins, others: &[ast::TableWithJoins]) -> Option<(Table, String)> {
        let from = Vec::from_iter(std::iter::once(target).chain(others).map(DeepCopy::deep_copy));
        self.binder.level = Level::new(None, Clause::From);
        self.binder.bind_from(&from).ok()?;
        self.binder.level.scope = Clause::Output.into();
        self.name_relations(&from)?;
        let table = Table::clone(self.binder.catalog.table_by_id(self.binder.level.relations.first()?.table)?);
        // A target cannot have aliases for its columns.
        let names = self.layout.as_ref()?.levels.last()?.relations.first().filter(|names| !names.needs_columns)?;
        let only = match target.relation {
            TableFactor::Table { inheritance: Some(ast::TableInheritance::Only { .. }), .. } => "ONLY ",
            _ => "",
        };
        let alias = if names.needs_alias { format!(" AS {}", quote_ident(&names.alias)) } else { String::new() };
        Some((table, format!("{only}{}{alias}", names.source)))
    }

    /// As [`Printer::target`], for INSERT.
    fn insert_target(&mut self, insert: &ast::Insert, with_excluded: bool) -> Option<(Table, String)> {
        let ast::TableObject::TableName(name) = &insert.table else { return None };
        let name = quoted_name(name)?;
        let alias = insert.table_alias.as_ref().map(|it| format!(" AS {}", quote_ident(&fold(&it.alias))));
        let text = format!("(SELECT 1 FROM {name}{}, {name} AS excluded)", alias.unwrap_or_default());
        let ast::Expr::Subquery(query) = parse_expression(&text).ok()? else { return None };
        let (target, excluded) = query.body.as_select()?.from.split_first()?;
        let found = self.target(target, if with_excluded { excluded } else { &[] })?;
        (!with_excluded || self.layout().levels.last()?.alias(1) == "excluded").then_some(found)
    }

    fn others(&mut self, word: &str, from: &[ast::TableWithJoins]) -> Option<String> {
        let mut next = 1;
        let items = from.iter().map(|item| self.joined(item, &mut next)).collect::<Option<Vec<_>>>()?;
        Some(if items.is_empty() { String::new() } else { format!(" {word} {}", items.join(", ")) })
    }

    fn filter(&mut self, condition: Option<&ast::Expr>) -> Option<String> {
        condition.map_or(Some(String::new()), |it| Some(format!(" WHERE {}", self.condition(it, Precedence::Lowest)?)))
    }

    fn returning(&mut self, written: Option<&[ast::SelectItem]>) -> Option<String> {
        let Some(written) = written else { return Some(String::new()) };
        let written = self.binder.enter_returning(written).ok()?;
        let (options, mut items) = (self.name_row_versions()?, Vec::new());
        for item in written {
            self.select_item(item, &[], &mut items)?;
        }
        let texts = items.into_iter().map(|item| {
            if item.own_name.as_ref() == Some(&item.name) {
                item.text
            } else {
                format!("{} AS {}", item.text, quote_ident(&item.name))
            }
        });
        Some(format!(" RETURNING {options}{}", Vec::from_iter(texts).join(", ")))
    }

    /// A column that is assigned, with its fields and subscripts.
    fn assigned(&mut self, table: &Table, written: &ast::ObjectName) -> Option<String> {
        let (column, path) = written.0.split_first()?;
        let mut text = quote_ident(&self.binder.current_column_name(table, &fold(column.as_ident()?)).ok()?);
        for part in path {
            let mut bound =
                |it: Option<&ast::Expr>| it.map_or(Some(String::new()), |it| self.untyped(it, Precedence::Lowest));
            text += &match part.as_ident() {
                Some(field) => format!(".{}", quote_ident(&fold(field))),
                None => match target_subscript(part)? {
                    ast::Subscript::Index { index } => format!("[{}]", bound(Some(index))?),
                    ast::Subscript::Slice { lower_bound, upper_bound, .. } => {
                        format!("[{}:{}]", bound(lower_bound.as_ref())?, bound(upper_bound.as_ref())?)
                    }
                },
            };
        }
        Some(text)
    }

    fn assigned_list(&mut self, table: &Table, written: &[ast::ObjectName]) -> Option<String> {
        let columns = written.iter().map(|column| self.assigned(table, column)).collect::<Option<Vec<_>>>()?;
        Some(format!("({})", columns.join(", ")))
    }

    fn assignments(&mut self, table: &Table, written: &[ast::Assignment]) -> Option<String> {
        let mut texts = Vec::new();
        for ast::Assignment { target, value } in written {
            let target = match target {
                ast::AssignmentTarget::ColumnName(column) => self.assigned(table, column)?,
                ast::AssignmentTarget::Tuple(columns) => self.assigned_list(table, columns)?,
            };
            texts.push(format!("{target} = {}", self.untyped(value, Precedence::Lowest)?));
        }
        Some(texts.join(", "))
    }

    /// The column list of INSERT, and OVERRIDING.
    fn inserted_columns(
        &mut self,
        table: &Table,
        columns: &[ast::ObjectName],
        overriding: Option<ast::InsertOverriding>,
    ) -> Option<String> {
        let columns =
            if columns.is_empty() { String::new() } else { format!(" {}", self.assigned_list(table, columns)?) };
        Some(columns + &overriding.map(|words| format!(" {words}")).unwrap_or_default())
    }

    /// VALUES of INSERT, whose literals get the types of the columns.
    fn inserted_rows(&mut self, values: Option<&ast::Values>) -> Option<String> {
        let Some(values) = values else { return Some(" DEFAULT VALUES".to_owned()) };
        let rows = long_list::rows(values).map(|row| Some(format!("({})", self.row_list(&row.ok()?)?)));
        Some(format!(" VALUES {}", rows.collect::<Option<Vec<_>>>()?.join(", ")))
    }

    fn insert(&mut self, Insert { syntax: insert, arbiter }: &Insert) -> Option<String> {
        let (table, target) = self.insert_target(insert, false)?;
        let returning = self.returning(insert.returning.as_deref())?;
        let conflict = match &insert.on {
            Some(ast::OnInsert::OnConflict(conflict)) => {
                self.on_conflict(&table, insert, conflict, arbiter.as_ref())?
            }
            _ => String::new(),
        };
        // The source does not see the target.
        self.binder.level = Level::new(None, Clause::Values);
        *self.layout().levels.last_mut()? = LevelNames::default();
        let columns = self.inserted_columns(&table, &insert.columns, insert.overriding)?;
        let source = match insert.source.as_deref() {
            None => self.inserted_rows(None)?,
            Some(query) => match &*query.body {
                SetExpr::Values(values) if !has_clauses(query) => self.inserted_rows(Some(values))?,
                _ => {
                    let targets = self.binder.insert_targets(&table, &insert.columns).ok()?;
                    let types = Vec::from_iter(targets.into_iter().map(|target| target.ty));
                    self.query(query, ResultColumns { types: &types, ..ResultColumns::default() })?
                }
            },
        };
        Some(format!(" INSERT INTO {target}{columns}{source}{conflict}{returning}"))
    }

    fn on_conflict(
        &mut self,
        table: &Table,
        insert: &ast::Insert,
        conflict: &ast::OnConflict,
        arbiter: Option<&IndexDefinition>,
    ) -> Option<String> {
        let target = match (&conflict.conflict_target, arbiter) {
            (Some(ast::ConflictTarget::OnConstraint(name)), _) => format!(" ON CONSTRAINT {}", quoted_name(name)?),
            (_, Some(arbiter)) => {
                let present = self.binder.current_conflict_target(table, arbiter).ok()?;
                let keys = present.keys.iter().map(|key| match &key.indexed {
                    Indexed::Column(name) => quote_ident(name),
                    Indexed::Expression(text) => format!("({text})"),
                });
                let predicate = present.predicate.as_ref().map(|text| format!(" WHERE {text}"));
                format!(" ({}){}", Vec::from_iter(keys).join(", "), predicate.unwrap_or_default())
            }
            _ => String::new(),
        };
        let ast::OnConflictAction::DoUpdate(update) = &conflict.action else {
            return Some(format!(" ON CONFLICT{target} DO NOTHING"));
        };
        self.insert_target(insert, true)?;
        let assignments = self.assignments(table, &update.assignments)?;
        Some(format!(" ON CONFLICT{target} DO UPDATE SET {assignments}{}", self.filter(update.selection.as_ref())?))
    }

    fn merge(&mut self, merge: &Merge) -> Option<String> {
        let source = std::slice::from_ref(&merge.source);
        let (table, target) = self.target(&merge.target, source)?;
        let (source, on) = (self.others("USING", source)?, self.condition(&merge.on, Precedence::Lowest)?);
        let mut parts = vec![format!(" MERGE INTO {target}{source} ON {on}")];
        let (relations, aliases) = (self.binder.level.relations.len(), self.binder.level.join_aliases.len());
        for clause in &merge.clauses {
            parts.push(self.with_scope(clause.rows.visible(relations), aliases, |printer| {
                let condition = match &clause.condition {
                    Some(condition) => format!(" AND {}", printer.condition(condition, Precedence::Lowest)?),
                    None => String::new(),
                };
                let action = match &clause.action {
                    MergeAction::Nothing => "DO NOTHING".to_owned(),
                    MergeAction::Delete => "DELETE".to_owned(),
                    MergeAction::Update(written) => format!("UPDATE SET {}", printer.assignments(&table, written)?),
                    MergeAction::Insert { columns, overriding, values } => {
                        let columns = printer.inserted_columns(&table, columns, *overriding)?;
                        format!("INSERT{columns}{}", printer.inserted_rows(values.as_ref())?)
                    }
                };
                Some(format!("WHEN {}{condition} THEN {action}", clause.rows.words()))
            })?);
        }
        self.binder.level.is_of_merge = true;
        Some(parts.join(" ") + &self.returning(merge.returning.as_deref())?)
    }
}
