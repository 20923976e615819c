//! Backups of a database in memory, into a directory, with failures anywhere.

mod bucket;
mod faults;
mod replicas;
mod standbys;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::*;

type Rows = BTreeMap<Bytes, Bytes>;

/// Keys begin with the number of their table; only one table exists at a time.
#[derive(Clone, Default)]
struct State {
    table: u8,
    layout: u64,
    sets: Vec<u32>,
    rows: Rows,
}

struct Database {
    rng: Mutex<StdRng>,
    /// The percentage of calls that fail.
    failures: u32,
    now: Mutex<State>,
    epochs: Mutex<Vec<State>>,
    /// Epochs below this are gone, unless they are held.
    kept_from: AtomicU64,
    held: Mutex<Vec<u64>>,
    pages: AtomicU64,
}

impl Database {
    fn new(seed: u64, failures: u32) -> Database {
        Database {
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            failures,
            now: Mutex::default(),
            epochs: Mutex::default(),
            kept_from: AtomicU64::new(0),
            held: Mutex::default(),
            pages: AtomicU64::new(0),
        }
    }

    fn chance(&self, percent: u32) -> bool {
        self.rng.lock().random_ratio(percent, 100)
    }

    fn may_fail(&self) -> Result<(), Error> {
        if self.chance(self.failures) { Err(Error::Database("a test wanted this".into())) } else { Ok(()) }
    }

    fn write(&self, count: usize) {
        let (mut now, mut rng) = (self.now.lock(), self.rng.lock());
        for _ in 0..count {
            let key = Bytes::from(vec![now.table, rng.random()]);
            match rng.random_ratio(1, 4) {
                true => now.rows.remove(&key),
                false => now.rows.insert(key, vec![rng.random(); 40].into()),
            };
        }
    }

    fn keeps(&self, epoch: &Epoch) -> bool {
        epoch.number >= self.kept_from.load(Ordering::Relaxed) || self.held.lock().contains(&epoch.number)
    }

    fn at(&self, epoch: &Epoch) -> Result<State, Error> {
        self.keeps(epoch).then(|| self.epochs.lock()[epoch.number as usize].clone()).ok_or(Error::EpochGone)
    }

    fn forget(&self) {
        self.kept_from.store(self.epochs.lock().len() as u64, Ordering::Relaxed);
    }
}

#[async_trait]
impl Source for Database {
    fn origin(&self) -> Origin {
        Origin { identity: "test".into(), lineage: 0 }
    }

    async fn create_epoch(&self) -> Result<Epoch, Error> {
        self.may_fail()?;
        let mut epochs = self.epochs.lock();
        epochs.push(self.now.lock().clone());
        let number = epochs.len() as u64 - 1;
        Ok(Epoch { number, at: number, time_ms: number, sets: self.now.lock().sets.clone() })
    }

    async fn epoch_after(&self, _: &Epoch) -> Result<Option<Epoch>, Error> {
        self.create_epoch().await.map(Some)
    }

    async fn hold(&self, epochs: &[&Epoch]) -> Result<bool, Error> {
        self.may_fail()?;
        let are_kept = epochs.iter().all(|epoch| self.keeps(epoch));
        if are_kept {
            *self.held.lock() = epochs.iter().map(|epoch| epoch.number).collect();
        }
        Ok(are_kept)
    }

    async fn view(&self, epoch: &Epoch) -> Result<Box<dyn View + '_>, Error> {
        Ok(Box::new((self, self.at(epoch)?, epoch.clone())))
    }
}

#[async_trait]
impl View for (&Database, State, Epoch) {
    fn layout(&self) -> u64 {
        self.1.layout
    }

    fn catalog(&self) -> Vec<Record> {
        vec![Record { slot: None, key: vec![self.1.table].into(), value: None }]
    }

    fn extents(&self) -> Vec<Range<Bytes>> {
        vec![vec![self.1.table].into()..vec![self.1.table + 1].into()]
    }

    async fn page(&self, since: Option<&Epoch>, cursor: &[u8]) -> Result<(Vec<Record>, Option<Vec<u8>>), Error> {
        let (database, state, epoch) = self;
        database.may_fail()?;
        database.pages.fetch_add(1, Ordering::Relaxed);
        database.write(1);
        let (before, after) =
            (since.map(|since| database.at(since)).transpose()?.unwrap_or_default(), database.at(epoch)?);
        assert!(since.is_none() || before.layout == state.layout, "only epochs of one layout are compared");
        let first = cursor.first().copied().unwrap_or(0);
        let keys = (first..=first + 7).map(|last| Bytes::from(vec![state.table, last]));
        let changed = keys.filter(|key| before.rows.get(key) != after.rows.get(key));
        let records = changed.map(|key| Record { slot: Some(0), value: after.rows.get(&key).cloned(), key });
        Ok((records.collect(), first.checked_add(8).map(|next| vec![next])))
    }
}

/// Rows, position, and the table that the catalog names.
struct Restored<'a>(&'a Database, Mutex<(Rows, u64, Option<u8>)>);

#[async_trait]
impl Destination for Restored<'_> {
    async fn position(&self) -> Result<u64, Error> {
        Ok(self.1.lock().1)
    }

    async fn write(&self, records: Vec<(u64, Record)>, end: u64) -> Result<(), Error> {
        self.0.may_fail()?;
        let (rows, position, _) = &mut *self.1.lock();
        for (_, Record { key, value, .. }) in records {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        *position = end;
        Ok(())
    }

    async fn load(&self, records: Vec<(u64, Record)>) -> Result<(), Error> {
        self.0.may_fail()?;
        let (rows, position, _) = &mut *self.1.lock();
        let new = records.into_iter().filter(|(number, _)| number >= position);
        rows.extend(new.filter_map(|(_, record)| Some((record.key, record.value?))));
        Ok(())
    }

    async fn finish(&self, catalog: Vec<Record>) -> Result<(), Error> {
        self.1.lock().2 = Some(catalog[0].key[0]);
        Ok(())
    }
}

/// Up to three instances, whose responses are sometimes lost.
struct FlakyLoaders<'a>(&'a Repository, &'a Restored<'a>);

#[async_trait]
impl Loaders for FlakyLoaders<'_> {
    fn instances(&self) -> Vec<u32> {
        Vec::from_iter((1..=3).filter(|_| self.1.0.chance(80)))
    }

    async fn load(&self, _: u32, share: &Share) -> bool {
        share.load(self.0, self.1).await.is_ok() && self.1.0.chance(80)
    }
}

struct NoopMonitor;

#[async_trait]
impl JobMonitor for NoopMonitor {
    fn begin(&self, _: &Epoch, _: u64, _: Option<u64>) {}

    async fn throttle(&self, _: u64, _: u64) {}
}

async fn repository() -> (TempDir, Repository) {
    // In memory if that can be: every object is synced.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let repository = Repository::open(folder.path().to_str().unwrap(), "shop", None).await.unwrap();
    (folder, repository)
}

/// By one process after the other, until one has got through.
async fn take(repository: &Repository, database: &Database, request: (u64, Kind, Option<Retention>)) -> Manifest {
    loop {
        match BackupWriter::new(repository, database, &NoopMonitor, request).take().await {
            Ok(taken) => return taken.clone(),
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    }
}

#[tokio::test]
async fn every_listed_backup_restores_to_its_epoch_despite_failures() {
    let mut incremental = 0;
    for seed in 0..12 {
        let ((_folder, repository), database) = (repository().await, Database::new(seed, 2));
        let keep = database.chance(50).then_some(Retention { chains: 2, ..Retention::default() });
        for run in 0..8 {
            if database.chance(15) {
                let now = &mut *database.now.lock();
                (now.table, now.rows) = (now.table + 1, Rows::new());
            }
            database.now.lock().layout += u64::from(database.chance(10));
            database.write(if database.chance(50) { 200 } else { 3 });
            database.forget();
            if database.chance(30) {
                let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (run, Kind::Continuous, keep));
                for _ in 0..3 {
                    drop(writer.take().await);
                }
            } else {
                take(
                    &repository,
                    &database,
                    (run, if database.chance(20) { Kind::Full } else { Kind::Incremental }, keep),
                )
                .await;
            }
        }
        take(&repository, &database, (8, Kind::Incremental, keep)).await;
        let names = repository.list().await.unwrap();
        assert!(names.iter().filter(|name| name.is_full).count() <= keep.map_or(usize::MAX, |keep| keep.chains));
        for name in names {
            let (chain, restored) =
                (Chain::of(&repository, name).await.unwrap(), Restored(&database, Mutex::default()));
            while let Err(error) =
                chain.restore(&restored, Some(&FlakyLoaders(&repository, &restored)), &NoopMonitor).await
            {
                assert!(error.is_transient(), "{error}");
            }
            let ((rows, _, table), then) = (restored.1.into_inner(), &database.epochs.lock()[name.epoch as usize]);
            assert_eq!((&rows, table), (&then.rows, Some(then.table)), "seed {seed}, {name}");
            incremental += usize::from(!name.is_full);
        }
    }
    assert!(incremental > 30, "only {incremental} were incremental");
}

/// Has no instances at first, as during a failover. Counts the questions and the shares.
struct LateLoaders<'a>(&'a Repository, &'a Restored<'a>, AtomicU64, AtomicU64);

#[async_trait]
impl Loaders for LateLoaders<'_> {
    fn instances(&self) -> Vec<u32> {
        if self.2.fetch_add(1, Ordering::Relaxed) == 0 { Vec::new() } else { vec![1, 2] }
    }

    async fn load(&self, _: u32, share: &Share) -> bool {
        self.3.fetch_add(1, Ordering::Relaxed);
        share.load(self.0, self.1).await.is_ok()
    }
}

#[tokio::test]
async fn a_restore_that_began_alone_is_divided_once_there_are_loaders() {
    let ((_folder, repository), database) = (repository().await, Database::new(1, 0));
    database.write(2000);
    take(&repository, &database, (0, Kind::Full, None)).await;
    let name = repository.list().await.unwrap()[0];
    let (chain, restored) = (Chain::of(&repository, name).await.unwrap(), Restored(&database, Mutex::default()));
    let loaders = LateLoaders(&repository, &restored, AtomicU64::new(0), AtomicU64::new(0));
    chain.restore(&restored, Some(&loaders), &NoopMonitor).await.unwrap();
    assert!(loaders.3.load(Ordering::Relaxed) >= 2);
    assert_eq!(restored.1.lock().0, database.epochs.lock()[name.epoch as usize].rows);
}

struct StoppingMonitor(AtomicU64, tokio::sync::Notify);

#[async_trait]
impl JobMonitor for StoppingMonitor {
    fn begin(&self, _: &Epoch, _: u64, _: Option<u64>) {}

    async fn throttle(&self, rows: u64, _: u64) {
        if self.0.fetch_add(rows, Ordering::Relaxed) > 100 {
            self.1.notify_one();
            std::future::pending::<()>().await;
        }
    }
}

#[tokio::test]
async fn an_interrupted_backup_resumes_at_its_epoch_and_a_finished_one_is_not_repeated() {
    let ((_folder, repository), database) = (repository().await, Database::new(1, 0));
    database.write(2000);
    let (stops, request) = (StoppingMonitor(AtomicU64::new(0), tokio::sync::Notify::new()), (1, Kind::Full, None));
    let mut writer = BackupWriter::new(&repository, &database, &stops, request);
    tokio::select! {
        _ = writer.take() => panic!("it was to be held"),
        () = stops.1.notified() => database.forget(),
    }
    database.pages.store(0, Ordering::Relaxed);
    let taken = take(&repository, &database, request).await;
    assert!(taken.epoch.number == 0 && database.pages.load(Ordering::Relaxed) <= 16, "{taken:?}");
    assert_eq!(taken.records(), database.epochs.lock()[0].rows.len() as u64);
    assert_eq!(take(&repository, &database, request).await, taken);
    assert!(database.held.lock().is_empty(), "a full backup leaves nothing held");
}

#[tokio::test]
async fn a_damaged_or_missing_object_is_named() {
    let ((folder, repository), database) = (repository().await, Database::new(2, 0));
    let mut name = None;
    for run in 0..2 {
        database.write(60);
        name = Some(take(&repository, &database, (run, Kind::Incremental, None)).await.name());
    }
    let verify = async || Chain::of(&repository, name.unwrap()).await?.verify(&NoopMonitor).await;
    for part in ["backups", "chunks"] {
        for file in std::fs::read_dir(folder.path().join("shop").join(part)).unwrap().collect::<Vec<_>>() {
            let (path, object) =
                file.map(|file| (file.path(), format!("{part}/{}", file.file_name().display()))).unwrap();
            let whole = std::fs::read(&path).unwrap();
            std::fs::write(&path, &whole[1..]).unwrap();
            assert_eq!(verify().await, Err(Error::Damaged(object.clone())));
            std::fs::remove_file(&path).unwrap();
            assert_eq!(verify().await, Err(Error::Missing(object)));
            std::fs::write(&path, whole).unwrap();
        }
    }
    assert_eq!(verify().await, Ok(()));
}

#[tokio::test]
async fn no_backup_builds_on_a_deleted_one() {
    let ((folder, repository), database) = (repository().await, Database::new(3, 0));
    let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (1, Kind::Continuous, None));
    let mut next = async || {
        database.write(5);
        writer.take().await.map(Manifest::name)
    };
    assert_eq!([next().await, next().await].map(|name| name.unwrap().is_full), [true, false]);
    std::fs::remove_dir_all(&folder).unwrap();
    assert!(next().await.is_err_and(|error| error.is_transient()) && !folder.path().exists());
    std::fs::create_dir(&folder).unwrap();
    let (full, _) = (next().await.unwrap(), next().await.unwrap());
    std::fs::remove_file(folder.path().join(format!("shop/backups/{full}"))).unwrap();
    assert!(full.is_full && take(&repository, &database, (2, Kind::Incremental, None)).await.name().is_full);
}

#[tokio::test]
async fn the_key_stays_required_and_foreign_or_recent_backups_do_not_expire() {
    let ((folder, plain), database) = (repository().await, Database::new(4, 0));
    let key = folder.path().join("key");
    std::fs::write(&key, [7; 32]).unwrap();
    let sealed = Repository::open(folder.path().to_str().unwrap(), "shop", key.to_str()).await.unwrap();
    take(&plain, &database, (1, Kind::Full, None)).await;
    let long = Retention { chains: 1, time: std::time::Duration::MAX };
    for (run, keep, left) in [(2, long, 2), (3, long, 3), (4, Retention::default(), 2)] {
        take(&sealed, &database, (run, Kind::Full, Some(keep))).await;
        assert_eq!(sealed.list().await.unwrap().len(), left);
    }
    assert_eq!(Chain::of(&plain, plain.list().await.unwrap()[0]).await.unwrap().verify(&NoopMonitor).await, Ok(()));
    let forgotten =
        BackupWriter::new(&plain, &database, &NoopMonitor, (5, Kind::Incremental, None)).take().await.map(drop);
    assert!(matches!(forgotten, Err(Error::Key(..))), "{forgotten:?}");
}

/// Opens the folder with the first of these keys as the current one.
async fn with_keys(folder: &TempDir, keys: &[u8]) -> Repository {
    let files = tempfile::tempdir().unwrap();
    for (name, key) in ["key", "key.old.9"].into_iter().zip(keys) {
        std::fs::write(files.path().join(name), [*key; 32]).unwrap();
    }
    Repository::open(folder.path().to_str().unwrap(), "shop", files.path().join("key").to_str()).await.unwrap()
}

#[tokio::test]
async fn a_new_key_begins_a_chain_and_the_old_key_reads_and_expires_the_earlier_ones() {
    let ((folder, _), database) = (repository().await, Database::new(5, 0));
    let keep = Some(Retention { chains: 2, ..Retention::default() });
    let next = async |keys, run, kind| {
        database.write(50);
        take(&with_keys(&folder, keys).await, &database, (run, kind, keep)).await.name()
    };
    let verify = async |keys, name| Chain::of(&with_keys(&folder, keys).await, name).await?.verify(&NoopMonitor).await;
    let old = [next(&[1], 1, Kind::Incremental).await, next(&[1], 2, Kind::Incremental).await];
    let new = [next(&[2, 1], 3, Kind::Incremental).await, next(&[2, 1], 4, Kind::Incremental).await];
    assert_eq!([old, new].map(|chain| chain.map(|name| name.is_full)), [[true, false]; 2]);
    assert_eq!([verify(&[2, 1], old[1]).await, verify(&[2], new[1]).await], [Ok(()), Ok(())]);
    assert!(matches!(
        [verify(&[2], old[1]).await, verify(&[1], new[1]).await],
        [Err(Error::Key(..)), Err(Error::Key(..))]
    ));
    let last = next(&[2, 1], 5, Kind::Full).await;
    assert_eq!(with_keys(&folder, &[2]).await.list().await.unwrap(), [new[0], new[1], last]);
}

#[tokio::test]
async fn a_backup_that_began_with_an_old_key_is_not_resumed() {
    let ((folder, _), database) = (repository().await, Database::new(6, 0));
    database.write(2000);
    let (stops, request) = (StoppingMonitor(AtomicU64::new(0), tokio::sync::Notify::new()), (1, Kind::Full, None));
    let old = with_keys(&folder, &[1]).await;
    let mut writer = BackupWriter::new(&old, &database, &stops, request);
    tokio::select! {
        _ = writer.take() => panic!("it was to be held"),
        () = stops.1.notified() => {}
    }
    let name = take(&with_keys(&folder, &[2, 1]).await, &database, request).await.name();
    assert_eq!(Chain::of(&with_keys(&folder, &[2]).await, name).await.unwrap().verify(&NoopMonitor).await, Ok(()));
}
