//! The defaults and constraints of domains.

use super::Editor;
use super::user_types::with_dependents;
use crate::bind::name_scope::Clause;
use crate::catalog::{Catalog, Check, Table};
use crate::error::{Error, SqlState};
use crate::exec::query::evaluate::StoredEvaluator;
use crate::logical::expression::Expr;
use crate::parse::ddl::{ColumnDefinition, ConstraintDefinition, DomainChange, Rule, ValueSource};
use crate::types::Type;

/// The maximum length of a chain of domains that are based on one another.
const MAX_DEPTH: usize = 16;

pub(super) fn find_check(domain: &Table, name: &str) -> Result<usize, Error> {
    domain.checks.iter().position(|check| check.name == name).ok_or_else(|| {
        let message = format!("constraint \"{name}\" of domain \"{}\" does not exist", domain.name);
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

fn require_unused_check_name(domain: &Table, name: &str) -> Result<(), Error> {
    let message = format!("constraint \"{name}\" for domain \"{}\" already exists", domain.name);
    if find_check(domain, name).is_ok() { Err(Error::new(SqlState::DUPLICATE_OBJECT, message)) } else { Ok(()) }
}

/// Whether a composite type, or an array of one, has a field at any depth whose domain `matches`.
fn has_field_of(catalog: &Catalog, ty: &Type, matches: &dyn Fn(u32) -> bool) -> bool {
    let mut fields = catalog.field_domains(ty.element().unwrap_or(ty));
    fields.any(|(ty, domain)| domain.is_some_and(matches) || has_field_of(catalog, ty, matches))
}

impl Editor<'_> {
    pub(super) async fn define_domain(
        &mut self,
        domain: &mut Table,
        value: &ColumnDefinition,
        checks: &[ConstraintDefinition],
    ) -> Result<(), Error> {
        if !value.ty.is_storable() {
            let message = format!("\"{}\" is not a valid base type for a domain", value.ty);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        self.append_column(domain, value)?;
        let (catalog, column) = (self.catalog(), &mut domain.columns[0]);
        let bases: Vec<_> = column.domain.iter().flat_map(|base| catalog.domain_chain(*base)).collect();
        if bases.len() >= MAX_DEPTH {
            let message = format!("domains can be nested at most {MAX_DEPTH} deep");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        column.default = match &value.value_source {
            Some(ValueSource::Default(text)) => Some(self.context.binder().default_to_store(text, column)?),
            _ => bases.first().and_then(|base| base.domain_value()?.default.clone()),
        };
        for check in checks {
            self.add_domain_check(domain, check).await?;
        }
        Ok(())
    }

    /// Returns the name of the new check.
    async fn add_domain_check(&mut self, domain: &mut Table, written: &ConstraintDefinition) -> Result<String, Error> {
        let Rule::Check(text) = &written.rule else { return Err(Error::internal("a domain's constraint is no check")) };
        let default_name = || {
            let labels = (0..).map(|number| if number == 0 { "check".to_owned() } else { format!("check{number}") });
            let mut names = labels.map(|label| self.choose_name(domain, &[], &label));
            names.find(|name| find_check(domain, name).is_err()).unwrap_or_default()
        };
        let name = written.name.clone().unwrap_or_else(default_name);
        require_unused_check_name(domain, &name)?;
        let expression = self.context.binder().to_store(domain, Clause::Check, text)?;
        self.context.binder().domain_condition(domain, &expression)?;
        let id = self.transaction.catalog().new_storage_id().await?;
        domain.checks.push(Check {
            is_unenforced: false,
            id,
            name: name.clone(),
            expression,
            valid: written.valid,
            semantics: self.semantics,
        });
        domain.checks.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(name)
    }

    pub(super) async fn alter_domain(&mut self, id: u32, change: &DomainChange) -> Result<(), Error> {
        let mut domain = self.table(id);
        let mut validated = None;
        match change {
            DomainChange::Default(text) => {
                let to_store = |text: &String| self.context.binder().default_to_store(text, &domain.columns[0]);
                domain.columns[0].default = text.as_ref().map(to_store).transpose()?;
            }
            DomainChange::NotNull(not_null) => domain.columns[0].not_null = *not_null,
            DomainChange::AddCheck(check) => {
                let added = self.add_domain_check(&mut domain, check).await?;
                validated = check.valid.then_some(added);
            }
            DomainChange::DropCheck { name, if_exists } => {
                let Some(position) = self.if_exists(*if_exists, find_check(&domain, name))? else { return Ok(()) };
                domain.checks.remove(position);
            }
            DomainChange::RenameCheck { from, to } => {
                let position = find_check(&domain, from)?;
                require_unused_check_name(&domain, to)?;
                domain.checks[position].name.clone_from(to);
                domain.checks.sort_by(|a, b| a.name.cmp(&b.name));
            }
            DomainChange::ValidateCheck(name) => {
                let position = find_check(&domain, name)?;
                (domain.checks[position].valid, validated) = (true, Some(name.clone()));
            }
        }
        self.save(domain.clone())?;
        self.invalidate_dependents(id)?;
        if let Some(name) = validated {
            let text = &domain.checks[find_check(&domain, &name)?].expression;
            let condition = self.context.binder().domain_condition(&domain, text)?;
            let problem = (SqlState::CHECK_VIOLATION, "values that violate the new constraint");
            return self.validate_domain_columns(id, &condition, problem).await;
        }
        if matches!(change, DomainChange::NotNull(true)) {
            let condition = Expr::IsNull { operand: Box::new(Expr::Column(0)), negated: true };
            return self.validate_domain_columns(id, &condition, (SqlState::NOT_NULL_VIOLATION, "null values")).await;
        }
        Ok(())
    }

    /// Checks a condition for every stored value of a domain, and of the domains that are based on it.
    async fn validate_domain_columns(
        &mut self,
        id: u32,
        condition: &Expr,
        (code, problem): (SqlState, &str),
    ) -> Result<(), Error> {
        let catalog = self.catalog();
        let is_of_domain = |own: u32| catalog.domain_chain(own).any(|domain| domain.shape.id == id);
        for table in with_dependents(&catalog, [id]).into_iter().filter_map(|id| catalog.table_by_id(id)) {
            if let Some(column) = table.columns.iter().find(|it| has_field_of(&catalog, &it.ty, &is_of_domain)) {
                let (domain, table, column) = (self.table(id).name, &table.name, &column.name);
                let message = format!("cannot alter type \"{domain}\" because column \"{table}.{column}\" uses it");
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_hint("Values within composite types cannot be validated. Add a check as NOT VALID."));
            }
            let columns: Vec<_> = table
                .columns
                .iter()
                .enumerate()
                .filter(|(_, column)| column.domain.is_some_and(is_of_domain))
                .collect();
            if columns.is_empty() {
                continue;
            }
            let (mut rows, mut evaluator) = (self.rows_with_writers_blocked(table).await?, StoredEvaluator::default());
            while let Some(page) = rows.next(self.transaction).await? {
                for cell in 0..page.len() * columns.len() {
                    let (position, column) = columns[cell % columns.len()];
                    let value = &page[cell / columns.len()].row[position..=position];
                    if evaluator.value(condition, value, &self.context, self.transaction).await?.as_bool()?
                        == Some(false)
                    {
                        let message =
                            format!("column \"{}\" of table \"{}\" contains {problem}", column.name, table.name);
                        let error = Error::new(code, message).with_table(&*table.schema.name, &table.name);
                        return Err(error.with_column(&column.name));
                    }
                }
            }
        }
        Ok(())
    }
}
