//! Broken chains, retention after a loss of rows, and buckets that are large, slow, full or append-only.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use tokio::time::Instant;

use super::bucket::Bucket;
use super::*;
use crate::maintenance::CHECK_INTERVAL;

const KEEP_ONE: Option<Retention> = Some(Retention { chains: 1, time: Duration::ZERO });

fn setup() -> (Bucket, Repository, Database) {
    let (bucket, database) = (Bucket::default(), Database::new(5, 0));
    database.write(100);
    (bucket.clone(), Repository::in_bucket(Arc::new(bucket)), database)
}

async fn verify(repository: &Repository, name: Name) -> Result<(), Error> {
    Chain::of(repository, name).await?.verify(&NoopMonitor).await
}

/// Ships a backup after each pause, until one satisfies `is_last`. Returns it with the longest time that one took.
async fn ship(
    writer: &mut BackupWriter<'_>,
    pause: Duration,
    mut is_last: impl FnMut(Name) -> bool,
) -> (Name, Duration) {
    let mut longest = Duration::ZERO;
    for _ in 0..200 {
        let began = Instant::now();
        let name = writer.take().await.unwrap().name();
        longest = longest.max(began.elapsed());
        if is_last(name) {
            return (name, longest);
        }
        tokio::time::sleep(pause).await;
    }
    panic!("the expected backup was not taken");
}

#[tokio::test(start_paused = true)]
async fn an_incremental_backup_is_full_if_any_object_of_its_chain_is_missing_or_truncated() {
    for victim in 0.. {
        let (bucket, repository, database) = setup();
        for run in 0..3 {
            take(&repository, &database, (run, Kind::Incremental, None)).await;
        }
        let Some(key) = bucket.keys("shop").get(victim / 2).cloned() else {
            assert!(victim > 12, "{victim}");
            assert!(!take(&repository, &database, (3, Kind::Incremental, None)).await.name().is_full);
            return;
        };
        match victim % 2 {
            0 => bucket.delete(&key).await.unwrap(),
            _ => drop(bucket.put(&key, "short".into()).await.unwrap()),
        }
        let name = take(&repository, &database, (3, Kind::Incremental, None)).await.name();
        assert_eq!(verify(&repository, name).await, Ok(()), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_continuous_backup_replaces_a_chain_that_breaks_while_it_runs() {
    let (bucket, repository, database) = setup();
    let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (1, Kind::Continuous, KEEP_ONE));
    ship(&mut writer, Duration::from_secs(1), |name| name.sequence == 12).await;
    bucket.delete(&bucket.keys("chunks/0000000009")[0]).await.unwrap();
    let broken = Instant::now();
    let (full, _) = ship(&mut writer, Duration::from_secs(60), |name| name.is_full).await;
    assert!(broken.elapsed() <= CHECK_INTERVAL + Duration::from_secs(180));
    let (last, _) = ship(&mut writer, Duration::from_secs(1), |name| name.sequence == full.sequence + 3).await;
    assert_eq!((verify(&repository, last).await, repository.list().await.unwrap()[0]), (Ok(()), full));
}

#[tokio::test(start_paused = true)]
async fn a_long_chain_is_checked_and_extended_although_some_reads_fail() {
    let (bucket, repository, database) = setup();
    for run in 0..20 {
        take(&repository, &database, (run, Kind::Incremental, None)).await;
    }
    bucket.behavior.lock().failure_period = Some(3);
    let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (20, Kind::Incremental, None));
    let name = writer.take().await.unwrap().name();
    assert_eq!((name.is_full, verify(&repository, name).await), (false, Ok(())));
}

struct MonitorWithLosses(Losses);

#[async_trait]
impl JobMonitor for MonitorWithLosses {
    fn begin(&self, _: &Epoch, _: u64, _: Option<u64>) {}

    async fn throttle(&self, _: u64, _: u64) {}

    fn losses(&self) -> Losses {
        self.0.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_backup_before_a_loss_is_kept_until_an_operator_deletes_it() {
    // The second replica set is evicted after epoch 3. It is known by its id, or only by the time.
    for losses in [Losses { sets: vec![2], times_ms: vec![] }, Losses { sets: vec![3], times_ms: vec![3] }] {
        let ((bucket, repository, database), monitor) = (setup(), MonitorWithLosses(losses));
        database.now.lock().sets = vec![1, 2];
        for (run, kind) in (0..).zip([Kind::Incremental, Kind::Full, Kind::Incremental]) {
            take(&repository, &database, (run, kind, None)).await;
        }
        database.now.lock().sets = vec![1];
        for run in 3..6 {
            BackupWriter::new(&repository, &database, &monitor, (run, Kind::Full, KEEP_ONE)).take().await.unwrap();
        }
        let names = repository.list().await.unwrap();
        assert_eq!(Vec::from_iter(names.iter().map(|name| name.epoch)), [2, 3, 6]);
        assert_eq!(verify(&repository, names[1]).await, Ok(()));

        assert_eq!(repository.delete_backups(None, Some(3), false).await.unwrap(), [], "epoch 3 needs its chain");
        assert_eq!(repository.delete_backups(None, Some(99), true).await.unwrap(), names[..2]);
        assert_eq!(repository.delete_backups(None, Some(99), false).await.unwrap(), names[..2]);
        assert_eq!(bucket.keys("shop"), bucket.keys("/0000000006-"));
        assert_eq!(verify(&repository, names[2]).await, Ok(()));
        repository.put_description("grid", vec![1]).await.unwrap();
        assert_eq!(repository.delete_backups(None, None, false).await.unwrap(), names[2..]);
        assert_eq!(bucket.keys("shop"), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_week_of_backups_neither_stalls_shipping_nor_delays_a_restore() {
    // As many pages as 604,800 backups have on S3. Listing them in a row takes two minutes.
    let (bucket, repository, database) = setup();
    for sequence in 1..=6048 {
        let name = Name { sequence, epoch: 0, time_ms: 0, is_full: sequence % 200 == 1 };
        bucket.add_listed(&format!("shop/backups/{name}"));
        bucket.add_listed(&format!("shop/chunks/{sequence:010}-0"));
    }
    bucket.behavior.lock().page_time = Duration::from_millis(200);
    let (began, second) = (Instant::now(), Duration::from_secs(1));
    let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (1, Kind::Continuous, KEEP_ONE));
    assert_eq!(writer.take().await.unwrap().name().sequence, 6049);
    assert!(began.elapsed() < 5 * second, "{:?}", began.elapsed());
    let (last, longest) = ship(&mut writer, 60 * second, |name| name.sequence == 6120).await;
    assert!(longest < second / 5 && writer.maintenance_error().is_none(), "{longest:?}");

    let began = Instant::now();
    assert_eq!(repository.latest().await, Ok(Some(last)));
    assert_eq!(verify(&repository, last).await, Ok(()));
    assert!(repository.list().await.unwrap().iter().map(|name| name.sequence).eq(1..=6120));
    assert!(began.elapsed() < 15 * second, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn listings_agree_with_the_bucket_whatever_the_gaps() {
    let mut rng = StdRng::seed_from_u64(6);
    for _ in 0..60 {
        let ((bucket, repository, _), mut names, mut sequence) = (setup(), Vec::new(), 0);
        for epoch in 0..rng.random_range(0..60) {
            sequence += [0, 1, 1, 1, 9, 10, 5000][rng.random_range(0..7)];
            names.push(Name { sequence, epoch, time_ms: 0, is_full: false });
        }
        names.iter().for_each(|name| bucket.add_listed(&format!("shop/backups/{name}")));
        bucket.add_listed(["shop/backups/notes", "shop/backups/0009999999-x", "shop/backups/0-x"][names.len() % 3]);
        assert_eq!((repository.latest().await, repository.list().await), (Ok(names.last().copied()), Ok(names)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_grid_replaces_only_its_own_description() {
    let (bucket, repository, _) = setup();
    for (grid, content) in [("lost", 1), ("new", 2), ("new", 3)] {
        repository.put_description(grid, vec![content]).await.unwrap();
    }
    assert_eq!((bucket.keys("-lost").len(), bucket.keys("-new").len()), (1, 1));
    assert_eq!(repository.description().await, Ok(Some(vec![3])));
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_transfers_large_objects_and_a_dead_one_times_out() {
    let ((bucket, repository, _), mut rng) = (setup(), StdRng::seed_from_u64(7));
    let mut content = vec![0; 2 << 20];
    rng.fill(&mut content[..]);
    // 25 kB/s: 84 s in each direction.
    bucket.behavior.lock().byte_time = Duration::from_micros(40);
    repository.put_description("grid", content.clone()).await.unwrap();
    assert!(repository.description().await == Ok(Some(content)));
    bucket.behavior.lock().upload_time = Duration::from_secs(3600);
    let error = repository.put_description("grid", Vec::new()).await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("timed out after 30 s"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn attempts_on_a_full_disk_leave_nothing_behind() {
    let (bucket, repository, database) = setup();
    bucket.behavior.lock().capacity = Some(100);
    for _ in 0..3 {
        let error =
            BackupWriter::new(&repository, &database, &NoopMonitor, (1, Kind::Full, None)).take().await.unwrap_err();
        assert!(error.to_string().contains("no space left"), "{error}");
        assert_eq!(bucket.keys("shop"), []);
    }
    bucket.behavior.lock().capacity = None;
    let name = take(&repository, &database, (1, Kind::Full, None)).await.name();
    assert_eq!(verify(&repository, name).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_forbids_deleting_and_overwriting_takes_backups_without_retention() {
    let (bucket, repository, database) = setup();
    bucket.behavior.lock().is_append_only = true;
    for run in 0..3 {
        assert_eq!(repository.probe(false).await, Ok(()));
        database.write(100);
        let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (run, Kind::Incremental, None));
        let name = writer.take().await.unwrap().name();
        assert_eq!((name.is_full, verify(&repository, name).await), (run == 0, Ok(())));
        repository.put_description("grid", vec![run as u8]).await.unwrap();
    }
    assert_eq!(repository.description().await, Ok(Some(vec![2])));
    assert!(repository.probe(true).await.unwrap_err().to_string().contains("retention needs permission"));

    // A continuous backup that loses the permission later reports that, and keeps shipping.
    database.now.lock().layout += 1;
    let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (3, Kind::Continuous, KEEP_ONE));
    ship(&mut writer, Duration::from_secs(1), |name| name.sequence == 8).await;
    assert!(writer.maintenance_error().unwrap().to_string().contains("access denied"));
}
