//! Keeps the meaning of an SQL-standard body while the catalog changes.
//!
//! Each statement has pinned names, like the query of a view. Its literals are pinned in the text itself, so that they
//! also hold below feature level 4, where no names can be stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Parameters, RETURN, as_query, declared_types, result_type, statements, texts};
use crate::bind::binder::Binder;
use crate::bind::expressions::text_results::or_with_text_results;
use crate::bind::mode::BindMode;
use crate::bind::outputs::{NamedObject, Reference};
use crate::bind::queries::with::materialization::WithOwner;
use crate::bind::routine_result::ResultType;
use crate::bind::views::pinned::{pin, with_oids};
use crate::catalog::oids::{row_array_type, row_type};
use crate::catalog::{Catalog, PinnedColumn, PinnedName, PinnedNames, Routine, text_in_new_version, user_type_of};
use crate::context::EvalContext;
use crate::error::Error;
use crate::format::{FormatSettings, to_text};
use crate::keywords::quote_ident;
use crate::parse::ddl::RoutineBody;
use crate::parse::qualify::{string_positions, with_strings};
use crate::parse::{Positions, Statement, parse_in};
use crate::value::Value;
use crate::virtual_tables::relation_name;

/// A routine with an SQL-standard body, seen under one catalog.
#[derive(Clone, Copy)]
pub struct Definition<'a> {
    routine: &'a Routine,
    catalog: &'a Arc<Catalog>,
    context: &'a dyn EvalContext,
}

/// The source of the meaning of a statement's names.
#[derive(Clone, Copy)]
enum Names<'a> {
    Pinned(&'a Arc<PinnedNames>),
    /// The catalog, in which stored text finds everything by its qualified name.
    Qualified,
    /// The session's search path, as for a new routine.
    OnPath,
}

/// The result of binding a statement.
struct BindResult {
    /// Complete only if they were not pinned, except for the routines.
    names: PinnedNames,
    /// The values of the string constants that depend on the session or on labels, by their ordinals.
    literals: BTreeMap<usize, Value>,
    /// The objects that string constants name, by the same ordinals.
    objects: BTreeMap<usize, NamedObject>,
}

/// The differences between pinned names and a catalog.
#[derive(Default)]
struct Changes<'a> {
    /// The names that mean something else.
    names: Vec<&'a str>,
    /// A relation has a new column, or one with a new name.
    has_other_columns: bool,
    /// A relation has lost a column, which shifts lists of column aliases.
    has_lost_columns: bool,
}

/// Whether the text may contain this name.
fn mentions(text: &str, name: &str) -> bool {
    let is_letter = |character: char| character.is_alphanumeric() || character == '_';
    let (text, name) = (text.to_lowercase(), name.to_lowercase());
    if text.contains("u&\"") || !name.chars().all(is_letter) {
        return text.contains("u&\"") || text.contains(&name.replace('"', "\"\""));
    }
    // A longer word is truncated to the length of a name.
    let is_cut = name.len() + 4 > crate::parse::MAX_NAME_BYTES;
    text.split(|character| !is_letter(character)).any(|word| word == name || (is_cut && word.starts_with(&name)))
}

impl Changes<'_> {
    /// Whether a name in the text may mean something else.
    fn may_affect_names(&self, text: &str) -> bool {
        self.has_lost_columns
            || self.names.iter().any(|name| mentions(text, name))
            || (self.has_other_columns && mentions(text, "natural"))
    }

    /// Whether `*` or TABLE in the text may stand for other columns.
    fn may_affect_stars(&self, text: &str) -> bool {
        self.has_other_columns && (text.contains('*') || mentions(text, "table"))
    }
}

fn is_row_type_of(ty: u32, table: u32) -> bool {
    ty == row_type(table) || ty == row_array_type(table)
}

/// The stored text of each statement.
fn written_mut(body: &mut RoutineBody) -> &mut [String] {
    match body {
        RoutineBody::Text(_) => &mut [],
        RoutineBody::Return(text) => std::slice::from_mut(text),
        RoutineBody::Atomic(texts) => texts,
    }
}

impl<'a> Definition<'a> {
    /// `context` provides the settings and the search path; its catalog may be another.
    pub fn new(routine: &'a Routine, catalog: &'a Arc<Catalog>, context: &'a dyn EvalContext) -> Definition<'a> {
        Definition { routine, catalog, context }
    }

    fn names_of(&self, index: usize) -> Names<'a> {
        self.routine.names.get(index).map_or(Names::Qualified, Names::Pinned)
    }

    /// Parses a statement, and passes it on with its parsed text and a binder that records its names and literals.
    fn with_binder<T>(
        &self,
        text: &str,
        names: Names<'_>,
        work: &dyn Fn(Binder<'_>, &Statement, &str) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Definition { routine, catalog, context } = *self;
        let (types, _) = declared_types(routine, catalog).ok_or_else(|| Error::internal("a body is polymorphic"))?;
        let (pinned, found) = (if let Names::Pinned(names) = names { Some(names) } else { None }, Mutex::default());
        let found = matches!(names, Names::OnPath).then_some(&found);
        let variables = Parameters { names: pinned, found, ..Parameters::new(routine, &types, &[]) };
        let database = pinned.map_or(context.database(), |names| &names.database);
        let mut recorded =
            PinnedNames { database: database.to_owned(), routine: routine.name.clone(), ..PinnedNames::default() };
        if pinned.is_none() {
            let mut binder = Binder::new(catalog, context, Positions::NONE, &[]);
            binder.mode = BindMode { variables: Some(&variables), records_names: true, ..binder.mode };
            binder.recorded.names = recorded;
            binder.record_relation_literals(text)?;
            recorded = binder.recorded.names;
        }
        let text = with_oids(text, pinned.map_or(&recorded, |names| names))?;
        let parsed = parse_in(&text, Some(database))?.pop().ok_or_else(|| Error::internal("a statement is empty"))?;
        or_with_text_results(|| {
            let mut binder = Binder::new(catalog, context, &parsed.positions, &[]);
            binder.mode = BindMode {
                variables: Some(&variables),
                pinned: pinned.cloned(),
                is_describe_only: true,
                records_names: true,
                records_literals: true,
                ..binder.mode
            };
            binder.recorded.names = recorded.clone();
            work(binder, &parsed.statement, &text)
        })
    }

    /// Binds a statement, and converts its rows to `result` if there is one.
    fn bind(&self, text: &str, names: Names<'_>, result: Option<&ResultType>) -> Result<BindResult, Error> {
        self.with_binder(text, names, &|mut binder, mut statement, text| {
            if let Statement::With(with, change) = statement {
                binder.bind_with(with, WithOwner::Change(change), true)?;
                statement = change;
            }
            let columns = match statement {
                Statement::Query(query) => Some(binder.top_query(query)?.columns),
                change => binder.row_change(change)?.and_then(|body| body.columns()),
            };
            result.map(|result| binder.routine_result(result, columns.as_deref())).transpose()?;
            let called = binder.dependencies.routines.iter().filter(|routine| !routine.is_built_in());
            let called = BTreeMap::from_iter(called.map(|routine| (routine.id, routine)));
            let routines = called.into_values().map(|it| pin(Some(&it.schema.name), &it.name, it.id)).collect();
            let (positions, resolved_literals) = (string_positions(text)?, binder.recorded.literals);
            let literals =
                resolved_literals.into_iter().filter_map(|(at, it)| Some((positions.binary_search(&at).ok()?, it)));
            let objects = binder.recorded.references.into_iter().filter_map(|(at, reference)| match reference {
                Reference::Object(object) => Some((positions.binary_search(&at).ok()?, object)),
                _ => None,
            });
            let names = PinnedNames { routines, ..binder.recorded.names };
            Ok(BindResult { names, literals: literals.collect(), objects: objects.collect() })
        })
    }

    /// The meaning that the names of each statement have in the catalog.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn current_names(&self) -> Result<Vec<Arc<PinnedNames>>, Error> {
        let texts = texts(&self.routine.body);
        texts.iter().map(|text| Ok(Arc::new(self.bind(text, Names::Qualified, None)?.names))).collect()
    }

    /// Binds every statement, without regard to the routine's result type.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn check(&self) -> Result<(), Error> {
        let texts = texts(&self.routine.body);
        texts.iter().enumerate().try_for_each(|(index, text)| self.bind(text, self.names_of(index), None).map(drop))
    }

    /// The body with other values for the string constants of each statement, by their ordinals.
    fn body_with_strings(&self, values: &dyn Fn(BindResult) -> BTreeMap<usize, String>) -> Result<RoutineBody, Error> {
        let mut body = self.routine.body.clone();
        for (index, (written, text)) in written_mut(&mut body).iter_mut().zip(texts(&self.routine.body)).enumerate() {
            *written = with_strings(written, &values(self.bind(&text, self.names_of(index), None)?))?;
        }
        Ok(body)
    }

    fn body_with_literals(&self, new_text: &dyn Fn(&Value) -> Option<String>) -> Result<RoutineBody, Error> {
        self.body_with_strings(&|bound| {
            bound.literals.iter().filter_map(|(ordinal, value)| Some((*ordinal, new_text(value)?))).collect()
        })
    }

    /// The body with the names that the objects in its literals have in the catalog `after`.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn body_with_object_names_of(&self, after: &Catalog) -> Result<RoutineBody, Error> {
        self.body_with_strings(&|bound| {
            let objects = bound.objects.into_iter();
            objects.filter_map(|(ordinal, it)| Some((ordinal, it.new_literal(self.catalog, after)?))).collect()
        })
    }

    /// The body with those literals written out that depend on the session's settings or on the clock.
    pub(super) fn body_with_fixed_literals(&self) -> Result<RoutineBody, Error> {
        self.body_with_literals(&|value| Some(to_text(value, &FormatSettings::default())))
    }

    /// The body with the labels that its enum values have in the catalog `after`.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn body_with_labels_of(&self, after: &Catalog) -> Result<RoutineBody, Error> {
        self.body_with_literals(&|value| {
            let ty = user_type_of(value)?;
            text_in_new_version(value, &ty, &after.current_type(&ty))
        })
    }

    fn changes<'n>(&self, pinned: &'n PinnedNames) -> Changes<'n>
    where
        'a: 'n,
    {
        let (catalog, mut changes): (&'a Catalog, _) = (self.catalog, Changes::default());
        for relation in &pinned.relations {
            if relation_name(catalog, relation.oid).is_none_or(|it| it.0 != relation.schema || it.1 != relation.name) {
                changes.names.push(&relation.name);
            }
            let Some(table) = catalog.table_by_id(relation.oid) else { continue };
            let mut kept = 0;
            for column in &table.columns {
                let then = relation.columns.iter().find(|it| it.id as usize == column.id).map(|it| it.name.as_str());
                kept += usize::from(then.is_some());
                if then != Some(&column.name) {
                    changes.names.extend(then.into_iter().chain([column.name.as_str()]));
                    changes.has_other_columns = true;
                }
            }
            changes.has_lost_columns |= kept < relation.columns.len();
        }
        let is_other_type = |it: &&PinnedName| {
            catalog.stored_type(it.qualifier.as_deref(), &it.name).is_none_or(|found| found.oid() != it.oid)
        };
        let is_other_routine = |it: &&PinnedName| {
            let schema = it.qualifier.as_deref().and_then(|name| catalog.schema(name));
            schema.is_none_or(|schema| !catalog.routines_in(schema.id, &it.name).map(|found| found.id).eq([it.oid]))
        };
        let objects = pinned.types.iter().filter(is_other_type).chain(pinned.routines.iter().filter(is_other_routine));
        changes.names.extend(objects.map(|it| it.name.as_str()));
        changes.names.extend((pinned.routine != self.routine.name).then_some(pinned.routine.as_str()));
        changes.names.extend((pinned.database != self.context.database()).then_some(pinned.database.as_str()));
        changes
    }

    fn is_return(&self, index: usize) -> bool {
        match &self.routine.body {
            RoutineBody::Atomic(written) => as_query(&written[index]) != written[index],
            _ => true,
        }
    }

    /// A statement with the current names, in the form in which a body stores it.
    fn print(&self, index: usize, text: &str, names: &Arc<PinnedNames>) -> Option<String> {
        let is_return = self.is_return(index);
        let printed = self.with_binder(text, Names::Pinned(names), &|binder, statement, _| {
            Ok(binder.print_statement(self.routine, statement, is_return))
        });
        let printed = printed.ok()??;
        let has_keyword = is_return && matches!(self.routine.body, RoutineBody::Atomic(_));
        Some(if has_keyword { format!("{RETURN} {printed}") } else { printed })
    }

    /// The OIDs of the routines that a statement calls; `None` if it is invalid.
    fn calls(&self, text: &str, names: Names<'_>) -> Option<BTreeSet<u32>> {
        Some(self.bind(text, names, None).ok()?.names.routines.iter().map(|routine| routine.oid).collect())
    }

    /// Whether the text of a statement means the same with its pinned names as without them.
    fn is_same_unpinned(&self, index: usize, text: &str, pinned: &Arc<PinnedNames>) -> bool {
        self.is_same_unpinned_as(index, text, pinned, &|printed| printed)
    }

    /// As [`Definition::is_same_unpinned`], after `adjust` has changed the text that is printed with the pinned names.
    fn is_same_unpinned_as(
        &self,
        index: usize,
        text: &str,
        pinned: &Arc<PinnedNames>,
        adjust: &dyn Fn(String) -> String,
    ) -> bool {
        let Ok(BindResult { names, .. }) = self.bind(text, Names::Qualified, None) else { return false };
        let present = Arc::new(names);
        self.calls(text, Names::Pinned(pinned)) == Some(present.routines.iter().map(|routine| routine.oid).collect())
            && self
                .print(index, text, pinned)
                .is_some_and(|meant| self.print(index, text, &present) == Some(adjust(meant)))
    }

    /// Whether the names in the text would keep their meaning if they were not pinned. `*` may gain columns.
    pub fn is_valid_unpinned(&self) -> bool {
        texts(&self.routine.body).iter().zip(&self.routine.names).enumerate().all(|(index, (text, pinned))| {
            !self.changes(pinned).may_affect_names(text)
                || self.is_same_unpinned(index, text, pinned)
                || self.gains_only_columns(index, text, pinned)
        })
    }

    /// Whether the text may contain this name.
    pub fn mentions(&self, name: &str) -> bool {
        texts(&self.routine.body).iter().any(|text| mentions(text, name))
    }

    /// The body from which this session could create the same routine. A statement is as it was written, unless that
    /// would mean something else now.
    ///
    /// # Errors
    /// 0A000 if a statement cannot be printed so that it means the same.
    pub fn current_body(&self) -> Result<RoutineBody, Error> {
        let mut body = self.routine.body.clone();
        let statements = texts(&self.routine.body).into_iter().zip(&self.routine.names).zip(written_mut(&mut body));
        for (index, ((text, pinned), written)) in statements.enumerate() {
            let changes = self.changes(pinned);
            if !(changes.may_affect_names(&text) || changes.may_affect_stars(&text))
                || self.is_same_unpinned(index, &text, pinned)
            {
                continue;
            }
            let loads = |printed: &String| {
                let query = match &self.routine.body {
                    RoutineBody::Return(_) => texts(&RoutineBody::Return(printed.clone())).concat(),
                    _ => as_query(printed),
                };
                self.calls(&query, Names::OnPath).is_some_and(|it| Some(it) == self.calls(&text, Names::Pinned(pinned)))
            };
            *written = self.print(index, &text, pinned).filter(loads).ok_or_else(|| {
                Error::unsupported(
                    format_args!("printing the body of \"{}\" after a change of the objects in it", self.routine.name),
                    "Replace the routine. pg_proc.prosqlbody has its text with the former names.",
                )
            })?;
        }
        Ok(body)
    }

    /// The names of a statement with the new columns of its relations, which only `*` can reach. Also returns the
    /// pairs of a column's made-up name and its real one.
    fn widened(&self, text: &str, pinned: &PinnedNames) -> (Arc<PinnedNames>, Vec<(String, &'a str)>) {
        let (catalog, mut widened, mut hidden): (&'a Catalog, _, _) = (self.catalog, pinned.clone(), Vec::new());
        for relation in &mut widened.relations {
            for column in catalog.table_by_id(relation.oid).into_iter().flat_map(|table| &table.columns) {
                if relation.columns.iter().any(|known| known.id as usize == column.id) {
                    continue;
                }
                let mut name = column.name.clone();
                if mentions(text, &name)
                    || mentions(text, "natural")
                    || relation.columns.iter().any(|it| it.name == name)
                {
                    name = format!("column {}.{}", relation.oid, column.id);
                    hidden.push((name.clone(), column.name.as_str()));
                }
                relation.columns.push(PinnedColumn { id: column.id as u32, name });
            }
        }
        (Arc::new(widened), hidden)
    }

    /// Whether the text of a statement without its pinned names differs only in the columns that `*` gains.
    fn gains_only_columns(&self, index: usize, text: &str, pinned: &PinnedNames) -> bool {
        let (widened, hidden) = self.widened(text, pinned);
        let with_real_names = |printed: String| {
            hidden.iter().fold(printed, |printed, (made_up, real)| {
                let made_up = quote_ident(made_up);
                printed.replace(&format!(" AS {made_up}"), "").replace(&made_up, &quote_ident(real))
            })
        };
        self.is_same_unpinned_as(index, text, &widened, &with_real_names)
    }

    /// The pinned names with new columns in those statements whose rows must keep fitting a table's row type, as in
    /// 0.3: `SELECT * FROM t` for `RETURNS SETOF t`, or `ROW(t.*)::t`.
    pub fn widened_names(&self) -> Option<Vec<Arc<PinnedNames>>> {
        let Definition { routine, catalog, context } = *self;
        let (_, ty) = declared_types(routine, catalog)?;
        let result = match ty.is_record() {
            true => result_type(routine, &ty, &statements(routine, context.database()).ok()?, catalog).ok()?,
            false => None,
        };
        let mut names = routine.names.clone();
        for (index, (text, pinned)) in texts(&routine.body).iter().zip(&mut names).enumerate() {
            let result = result.as_ref().filter(|_| index + 1 == routine.names.len());
            let (widened, _) = self.widened(text, pinned);
            let mut grown = widened.relations.iter().zip(&pinned.relations).filter(|(new, old)| new != old);
            let names_row_type = grown.any(|(it, _)| pinned.types.iter().any(|ty| is_row_type_of(ty.oid, it.oid)));
            let binds = |names: &Arc<PinnedNames>| self.bind(text, Names::Pinned(names), result).is_ok();
            if widened != *pinned && (names_row_type || !binds(pinned)) && binds(&widened) {
                *pinned = widened;
            }
        }
        Some(names)
    }
}
