//! Runs queries over several relations with DataFusion.
//!
//! [`Engine`] is what the SQL engine calls for a tree of relational operators ([`quorate_sql::plan::relational`]). The tree becomes a logical plan
//! ([`translate`]), DataFusion optimises it and runs it, and its leaves read rows of the transaction through [`rows`]. Names, types and the meaning of
//! expressions were settled before: DataFusion joins, groups, sorts and spills, and the SQL engine's own operators, functions and aggregates work out the
//! values ([`expression`], [`aggregate`]). So both ways to an answer give the same one.
//! Set-returning functions are an operator of this crate ([`expand`]). [`equivalences`] keeps DataFusion from deriving
//! wrong orderings, and long joins let other sessions run ([`pace`]).
//!
//! All queries of an instance share one bound of memory. What sorts and groups beyond it goes to disk; a join that does not fit is begun anew as one that sorts.
//! What cannot be put on disk fails with 53200, and what the disk has no room for with 53100.

mod aggregate;
mod column;
mod equivalences;
mod error;
mod expand;
mod expression;
mod limits;
mod pace;
mod required_sorts;
mod rows;
mod sliding;
mod spill;
mod translate;
mod width;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::FairSpillPool;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::physical_optimizer::PhysicalOptimizerRule as _;
use datafusion::physical_optimizer::ensure_requirements::EnsureRequirements;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_optimizer::sanity_checker::SanityCheckPlan;
use datafusion::prelude::SessionConfig;
use quorate_sql::error::Error;
use quorate_sql::exec::Frame;
use quorate_sql::exec::relational::{self, RowSource, SpillFile, SpillPurpose};
use quorate_sql::plan::relational::Node;
use tokio::sync::mpsc;

use crate::equivalences::HideEquivalences;
use crate::expression::Shared;
use crate::pace::PaceOfJoins;
use crate::required_sorts::AddRequiredSorts;
use crate::rows::Rows;
use crate::translate::{Relation, Translator};

/// Rows of one batch inside the engine.
const BATCH_ROWS: usize = 1024;

/// Bytes that each sort sets aside at its first row, to be able to merge what it has put on disk. Many sorts may begin at once.
const SORT_RESERVATION: usize = 2 << 20;

/// Bounds of the engine.
#[derive(Clone, Debug)]
pub struct Options {
    /// Bytes that all queries together may hold.
    pub memory: usize,
    /// Where sorted runs go that do not fit: a directory of the engine's own, emptied at its start. `None` for the system's directory for temporary files.
    pub spill: Option<PathBuf>,
}

/// The engine of one instance. Clones share its memory.
#[derive(Clone)]
pub struct Engine {
    states: States,
}

/// The two ways to plan.
#[derive(Clone)]
struct States {
    /// Joins hold one of their sides in memory.
    quick: Arc<SessionState>,
    /// Joins sort both sides, on disk if need be: for what does not fit.
    frugal: Arc<SessionState>,
}

impl Engine {
    /// An engine with these bounds.
    ///
    /// # Errors
    /// XX000 if the directory cannot be used.
    pub fn new(options: &Options) -> Result<Engine, Error> {
        let disk = match &options.spill {
            Some(directory) => {
                let failed = |error: std::io::Error| Error::internal(format!("empty {}: {error}", directory.display()));
                // What a killed process has left.
                match std::fs::remove_dir_all(directory) {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
                    _ => std::fs::create_dir_all(directory).map_err(failed)?,
                }
                DiskManagerBuilder::default().with_mode(DiskManagerMode::Directories(vec![directory.clone()]))
            }
            None => DiskManagerBuilder::default(),
        };
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(FairSpillPool::new(options.memory)))
            .with_disk_manager_builder(disk)
            .build_arc()
            .map_err(error::from_engine)?;
        let pace = Arc::new(PaceOfJoins::default());
        let state = |partitions: usize, hash_joins: bool| {
            let mut config = SessionConfig::new()
                .with_target_partitions(partitions)
                .with_batch_size(BATCH_ROWS)
                .with_sort_spill_reservation_bytes(SORT_RESERVATION);
            let optimizer = &mut config.options_mut().optimizer;
            optimizer.enable_dynamic_filter_pushdown = false;
            optimizer.prefer_hash_join = hash_joins;
            // It makes room for all rows that LIMIT allows, whether there are any, and does not count it.
            optimizer.enable_topk_aggregation = false;
            // Of windows over windows it looks at the frame of one only.
            optimizer.enable_window_limits = false;
            let mut rules = PhysicalOptimizer::new().rules;
            let place = rules.iter().position(|rule| rule.name() == EnsureRequirements::new().name());
            debug_assert!(place.is_some(), "the engine has a rule that sorts");
            rules.insert(place.unwrap_or_default(), Arc::new(HideEquivalences));
            let place = rules.iter().position(|rule| rule.name() == SanityCheckPlan::new().name());
            debug_assert!(place.is_some(), "the engine validates its plans");
            rules.insert(place.unwrap_or(rules.len()), Arc::new(AddRequiredSorts));
            rules.push(pace.clone());
            let builder = SessionStateBuilder::new()
                .with_config(config)
                .with_runtime_env(runtime.clone())
                .with_query_planner(Arc::new(expand::Planner))
                .with_optimizer_rules(limits::logical_rules())
                .with_physical_optimizer_rules(limits::physical_rules(rules));
            Arc::new(builder.build())
        };
        // One partition: a query shares its instance with many others, and its leaves come through one channel anyway. The engine considers joins
        // by sorting only where there are several.
        Ok(Engine { states: States { quick: state(1, true), frugal: state(2, false) } })
    }

    /// Bytes that all queries have on disk.
    pub fn spilled(&self) -> u64 {
        self.states.quick.runtime_env().disk_manager.used_disk_space()
    }

    /// The most bytes that they may have there from now on. The query that writes beyond it fails with 53100.
    pub fn limit_spill(&self, bytes: u64) {
        let limited = self.states.quick.runtime_env().disk_manager.set_max_temp_directory_size(bytes);
        limited.expect("it is refused only where nothing is spilled");
    }
}

impl relational::Engine for Engine {
    fn start(&self, node: &Node, run: &Frame<'_>) -> Result<Box<dyn RowSource>, Error> {
        let shared = Arc::new(Shared {
            context: run.context.clone(),
            parameters: run.parameters.clone(),
            slots: run.slots.clone(),
            arguments: run.arguments.to_vec(),
            ended: AtomicBool::new(false),
            width: width::Width::new(node.is_volatile()),
        });
        let (requests, wanted) = mpsc::unbounded_channel();
        let mut translator = Translator::new(shared.clone(), requests);
        let Relation { plan, columns, types, .. } = translator.query(node)?;
        limits::admit(&plan)?;
        debug_assert_eq!(plan.schema().fields().len(), columns.len(), "a plan gives the columns that it says");
        Ok(Box::new(Rows::new(self.states.clone(), plan, types, shared, translator.leaves, wanted)))
    }

    fn spill_file(&self, purpose: SpillPurpose) -> Result<Box<dyn SpillFile>, Error> {
        Ok(Box::new(spill::TemporaryFile::create(self.states.quick.runtime_env().disk_manager.clone(), purpose)?))
    }
}
