//! Following the increments, beside concurrent full backups and through promotions.

use futures::TryStreamExt as _;
use tokio::sync::watch;

use super::*;

/// The rows and the position of a standby.
struct Standby {
    follower: Follower,
    position: Position,
    rows: Rows,
}

impl Standby {
    fn at(repository: &Repository, database: &Database, backup: &Manifest) -> Standby {
        let (follower, rows) =
            (Follower::new(repository.clone(), "test".into()), database.at(&backup.epoch).unwrap().rows);
        Standby { follower, position: Position::of(backup), rows }
    }

    async fn catch_up(&mut self) -> Result<(), Error> {
        while let Some(batch) = self.follower.poll(&self.position, true).await? {
            for Record { key, value, .. } in batch.records().try_concat().await? {
                match value {
                    Some(value) => self.rows.insert(key, value),
                    None => self.rows.remove(&key),
                };
            }
            self.position = batch.end;
        }
        Ok(())
    }

    fn assert_equals(&self, database: &Database, backup: &Manifest) {
        assert_eq!((self.position.name, &self.rows), (backup.name(), &database.at(&backup.epoch).unwrap().rows));
    }
}

/// Asks for a full backup of run 1.
struct WantsFull;

#[async_trait]
impl JobMonitor for WantsFull {
    fn begin(&self, _: &Epoch, _: u64, _: Option<u64>) {}

    fn rejects_base(&self, base: &Manifest) -> bool {
        base.run != 1
    }

    async fn throttle(&self, _: u64, _: u64) {}
}

/// Holds a backup up until it is set to true.
struct Gate(watch::Sender<bool>);

#[async_trait]
impl JobMonitor for Gate {
    fn begin(&self, _: &Epoch, _: u64, _: Option<u64>) {}

    async fn throttle(&self, _: u64, _: u64) {
        self.0.subscribe().wait_for(|is_open| *is_open).await.unwrap();
    }
}

#[tokio::test]
async fn increments_go_on_during_a_full_backup_which_then_starts_their_chain() {
    for seed in 0..6 {
        let ((_folder, repository), database) = (repository().await, Database::new(seed, 0));
        database.write(200);
        let first = take(&repository, &database, (0, Kind::Incremental, None)).await;
        let mut standby = Standby::at(&repository, &database, &first);
        let (fulls, gate, request) =
            (ConcurrentFulls::default(), Gate(watch::Sender::new(false)), (1, Kind::Continuous, None));
        let mut writer = BackupWriter::new(&repository, &database, &WantsFull, request).with_concurrent_fulls(&fulls);
        let increments = async {
            let mut count = 0;
            loop {
                database.write(5);
                let last = writer.take().await.unwrap().clone();
                assert!(!last.name().is_full);
                if database.chance(30) {
                    standby.catch_up().await.unwrap();
                    standby.assert_equals(&database, &last);
                }
                count += 1;
                if let Some(full) = writer.take_finished_full() {
                    assert!(count > 10, "seed {seed}: the gate was closed");
                    return (full, last);
                }
                gate.0.send_replace(count >= 10);
            }
        };
        let (full, last) = tokio::select! {
            result = BackupWriter::new(&repository, &database, &gate, request).take_concurrent_fulls(&fulls) => panic!("{result:?}"),
            taken = increments => taken,
        };
        standby.catch_up().await.unwrap();
        standby.assert_equals(&database, &last);

        // Retention deletes the old chain once no standby needs it.
        let keep = Retention { chains: 1, ..Retention::default() };
        for (position, is_kept) in [(first.name(), true), (last.name(), false)] {
            repository.put_follower("standby", Some(position)).await.unwrap();
            repository.expire(keep, Losses::default(), &last).await.unwrap();
            assert_eq!(repository.has(first.name()).await.unwrap(), is_kept, "seed {seed}");
        }
        let (chain, restored) =
            (Chain::of(&repository, last.name()).await.unwrap(), Restored(&database, Mutex::default()));
        assert_eq!(chain.first_sequence(), full.sequence);
        chain.restore(&restored, None, &NoopMonitor).await.unwrap();
        assert_eq!(restored.1.into_inner().0, standby.rows, "seed {seed}");
    }
}

/// The same rows under another identity.
struct Other<'a>(&'a Database);

#[async_trait]
impl Source for Other<'_> {
    fn origin(&self) -> Origin {
        Origin { identity: "other".into(), lineage: 0 }
    }

    async fn create_epoch(&self) -> Result<Epoch, Error> {
        self.0.create_epoch().await
    }

    async fn epoch_after(&self, last: &Epoch) -> Result<Option<Epoch>, Error> {
        self.0.epoch_after(last).await
    }

    async fn hold(&self, epochs: &[&Epoch]) -> Result<bool, Error> {
        self.0.hold(epochs).await
    }

    async fn view(&self, epoch: &Epoch) -> Result<Box<dyn View + '_>, Error> {
        self.0.view(epoch).await
    }
}

#[tokio::test]
async fn a_standby_stops_at_a_foreign_backup_and_at_a_new_chain() {
    for is_foreign in [true, false] {
        let ((_folder, repository), database) = (repository().await, Database::new(1, 0));
        let first = take(&repository, &database, (0, Kind::Incremental, None)).await;
        let mut standby = Standby::at(&repository, &database, &first);
        database.write(20);
        let second = take(&repository, &database, (1, Kind::Incremental, None)).await;
        let (other, request) = (Other(&database), (2, Kind::Full, None));
        let source: &dyn Source = if is_foreign { &other } else { &database };
        let name = BackupWriter::new(&repository, source, &NoopMonitor, request).take().await.unwrap().name();
        match standby.catch_up().await.unwrap_err() {
            Error::Foreign(object) if is_foreign => assert_eq!(object, format!("backups/{name}")),
            Error::Discontinued(why) if !is_foreign => assert!(why.contains(&name.to_string()), "{why}"),
            error => panic!("{error}"),
        }
        standby.assert_equals(&database, &second);
    }
}

#[tokio::test]
async fn only_one_standby_is_promoted_and_later_backups_of_the_old_primary_are_void() {
    let ((_folder, repository), database) = (repository().await, Database::new(2, 0));
    let mut writer = BackupWriter::new(&repository, &database, &NoopMonitor, (0, Kind::Continuous, None));
    let first = writer.take().await.unwrap().clone();
    let (one, mut other) = (Standby::at(&repository, &database, &first), Standby::at(&repository, &database, &first));
    database.write(20);
    assert_ne!(writer.take().await.unwrap().name(), first.name());
    assert!(matches!(one.follower.claim(&one.position, "one", false).await, Err(Error::Unpromotable(_))));
    repository.put_demotion("test", first.name()).await.unwrap();
    for _ in 0..2 {
        assert_eq!(one.follower.claim(&one.position, "one", false).await, Ok(1));
    }
    assert!(matches!(other.follower.claim(&other.position, "other", false).await, Err(Error::Unpromotable(_))));
    assert_eq!(repository.check_not_superseded(&database.origin()).await, Err(Error::Superseded));
    assert_eq!(writer.take().await.err(), Some(Error::Superseded));
    other.catch_up().await.unwrap();
    other.assert_equals(&database, &first);
    assert_eq!(repository.common_point(&database.origin(), None).await, Ok((one.position, first.epoch)));
}
