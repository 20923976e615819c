//! DDL on views: the actions of ALTER that apply to them, and their options.

use std::sync::Arc;

use super::Editor;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{AlterOperation, ColumnChange, RelationKind, ViewOption};

/// 42809 unless an action of ALTER applies to this kind of relation.
pub(super) fn admit_operation(table: &Table, operation: &AlterOperation) -> Result<(), Error> {
    let kind = table.kind();
    let is_allowed = match operation {
        AlterOperation::SetViewOptions(_) => kind == RelationKind::View,
        AlterOperation::AlterColumn(_, ColumnChange::Rename(_)) => true,
        AlterOperation::AlterColumn(_, ColumnChange::Default(_)) => kind != RelationKind::MaterializedView,
        AlterOperation::Ignored { .. } => kind != RelationKind::View,
        _ => kind == RelationKind::Table,
    };
    if is_allowed {
        return Ok(());
    }
    Err(Error::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!("this ALTER action cannot be performed on relation \"{}\"", table.name),
    )
    .with_detail(format!("This operation is not supported for {}s.", kind.word())))
}

impl Editor<'_> {
    pub(super) fn set_view_options(&mut self, id: u32, options: &[ViewOption]) -> Result<(), Error> {
        self.edit(id, |table| {
            let Some(view) = table.view.as_mut().map(Arc::make_mut) else { return };
            for option in options {
                match *option {
                    ViewOption::Check(value) => view.check_option = value,
                    ViewOption::SecurityBarrier(value) => view.security_barrier = value,
                    ViewOption::SecurityInvoker(value) => view.security_invoker = value,
                }
            }
        })
    }
}
