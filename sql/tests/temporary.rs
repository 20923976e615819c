//! Temporary objects leave the stored catalog alone, and need no feature level.

use std::sync::Arc;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::{BoxFuture, pending};
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::{Environment, Session, Timer};
use quorate_sql::storage::Database as _;

struct NoopTimer;

impl Timer for NoopTimer {
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }
}

#[test]
fn temporary_objects_stay_out_of_the_stored_catalog_at_feature_level_2() {
    let database = MemoryDatabase::new();
    database.set_feature_level(2);
    let environment = Environment {
        timer: Arc::new(NoopTimer),
        process_id: 1,
        startup_parameters: Vec::new(),
        work_memory: 64 << 20,
        scratch: Arc::default(),
    };
    let mut session = Session::new(Arc::new(database.clone()), "ann".into(), "test".into(), environment).unwrap();
    let mut run = |sql: &str| {
        let mut script = session.script(sql).unwrap();
        while block_on(script.next(&mut session)).unwrap().is_some() {}
    };

    let before = database.cached_catalog().stamp();
    run("create temp table t (id serial primary key, v text unique); insert into t (v) values ('a')");
    run("alter table t alter v type varchar(5)");
    run("create index on t (lower(v))");
    run("analyze t; truncate t");
    assert_eq!(database.cached_catalog().stamp(), before);

    run("create table kept as select * from t; truncate kept, t");
    let catalog = database.cached_catalog();
    assert_eq!(Vec::from_iter(catalog.objects().map(|object| object.name())), ["public", "kept"]);
    assert!(catalog.tables().all(|table| !quorate_sql::catalog::temporary::IDS.contains(&table.storage_id)));
}
