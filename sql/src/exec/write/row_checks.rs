//! Checks a new row against the check options of the views that it is written through.

use crate::catalog::show_values;
use crate::error::Error;
use crate::exec::operator::evaluate_for_row;
use crate::exec::{Frame, Reader, Run};
use crate::plan::views::RowCheck;
use crate::storage::Transaction;
use crate::value::{Row, Value};

pub(super) async fn check_row(
    checks: &[RowCheck],
    row: &Row,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    for check in checks {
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
