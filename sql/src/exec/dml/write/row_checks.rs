//! Checks a new row against the policies of its table, and the check options of the views that it is written through.

use crate::catalog::show_values;
use crate::error::Error;
use crate::exec::query::operator::evaluate_for_row;
use crate::exec::query::{Frame, Reader, Run};
use crate::logical::statement::CheckStage;
use crate::physical::statement::RowCheck;
use crate::storage::Transaction;
use crate::value::{Row, Value};

impl super::Changes<'_> {
    /// Fails with 42501 unless the policies allow a new row. Call it after BEFORE triggers, and before the constraints.
    pub(crate) async fn check_policies(
        &mut self,
        is_update: bool,
        row: &mut Row,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let stage = if is_update { CheckStage::BeforeUpdate } else { CheckStage::BeforeInsert };
        if self.checks.iter().all(|check| check.stage != stage) {
            return Ok(());
        }
        let run = self.run;
        self.writer().generate(row, &run.context)?;
        let reordered = self.partitions.is_some().then(|| self.in_ancestor_order(row.clone(), 1));
        check_row(self.checks, stage, reordered.as_ref().unwrap_or(row), run, transaction).await
    }
}

pub(super) async fn check_row(
    checks: &[RowCheck],
    stage: CheckStage,
    row: &Row,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    for check in checks.iter().filter(|check| check.stage == stage) {
        let holds = match &check.computed {
            None => check.condition.holds(&run.scope(), row)?,
            Some(computed) => {
                let (frame, storage) = (&Frame::new(run), &mut Reader::Direct(transaction));
                evaluate_for_row(std::slice::from_ref(computed), row, frame, storage).await? == [Value::Bool(true)]
            }
        };
        if !holds {
            let mut error = check.error.clone();
            error.detail = check.shows_row.then(|| format!("Failing row contains ({}).", show_values(row)));
            return Err(error);
        }
    }
    Ok(())
}
