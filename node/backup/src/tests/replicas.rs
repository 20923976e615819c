//! Instances upload the chunks of their own rows, if they see the taker's storage.

use super::*;

/// Each instance holds every fourth page, and has a repository of its own.
struct Instances<'a> {
    database: &'a Database,
    repositories: Vec<Repository>,
    /// The chunks that each has uploaded.
    chunks: Mutex<[usize; 4]>,
    /// The instance whose responses are lost.
    unresponsive: Option<u32>,
}

/// A cursor lists the first keys of the pages that are left.
struct Paged<'a>(Box<dyn View + 'a>);

#[async_trait]
impl View for Paged<'_> {
    fn layout(&self) -> u64 {
        self.0.layout()
    }

    fn catalog(&self) -> Vec<Record> {
        self.0.catalog()
    }

    fn extents(&self) -> Vec<Range<Bytes>> {
        self.0.extents()
    }

    async fn page(&self, since: Option<&Epoch>, cursor: &[u8]) -> Result<(Vec<Record>, Option<Vec<u8>>), Error> {
        let mut left = if cursor.is_empty() { (0..=255).step_by(8).collect() } else { cursor.to_vec() };
        let (records, _) = self.0.page(since, &[left.remove(0)]).await?;
        Ok((records, Some(left).filter(|left| !left.is_empty())))
    }
}

#[async_trait]
impl Source for Instances<'_> {
    fn origin(&self) -> Origin {
        self.database.origin()
    }

    async fn create_epoch(&self) -> Result<Epoch, Error> {
        self.database.create_epoch().await
    }

    async fn epoch_after(&self, last: &Epoch) -> Result<Option<Epoch>, Error> {
        self.database.epoch_after(last).await
    }

    async fn hold(&self, epochs: &[&Epoch]) -> Result<bool, Error> {
        self.database.hold(epochs).await
    }

    async fn view(&self, epoch: &Epoch) -> Result<Box<dyn View + '_>, Error> {
        Ok(Box::new(Paged(self.database.view(epoch).await?)))
    }
}

#[async_trait]
impl Replicas for Instances<'_> {
    fn split_cursor(&self, cursor: &[u8]) -> Result<BTreeMap<u32, Vec<u8>>, Error> {
        let mut shares = BTreeMap::<u32, Vec<u8>>::new();
        cursor.iter().for_each(|page| shares.entry(u32::from(page / 8 % 4)).or_default().push(*page));
        Ok(shares)
    }

    fn merge_cursors(&self, cursors: &BTreeMap<u32, Vec<u8>>) -> Result<Vec<u8>, Error> {
        Ok(cursors.values().flatten().copied().collect())
    }

    async fn upload(&self, instance: u32, assignment: &Assignment) -> Option<UploadResult> {
        let view = self.view(&assignment.epoch).await.ok()?;
        let uploaded = assignment.execute(&self.repositories[instance as usize], &*view).await.ok()?;
        self.chunks.lock()[instance as usize] += uploaded.chunks.len();
        (self.unresponsive != Some(instance)).then_some(uploaded)
    }
}

impl Instances<'_> {
    /// Takes a backup, checks that it restores to its epoch, and returns it.
    async fn take(&self, repository: &Repository, run: u64) -> Manifest {
        let taken = loop {
            let mut writer =
                BackupWriter::new(repository, self, &NoopMonitor, (run, Kind::Incremental, None)).with_replicas(self);
            match writer.take().await {
                Ok(taken) => break taken.clone(),
                Err(error) => assert!(error.is_transient(), "{error}"),
            }
        };
        let chain = Chain::of(repository, taken.name()).await.unwrap();
        let restored = Restored(self.database, Mutex::default());
        while chain.restore(&restored, None, &NoopMonitor).await.is_err_and(|error| error.is_transient()) {}
        assert_eq!(restored.1.into_inner().0, self.database.epochs.lock()[taken.epoch.number as usize].rows);
        taken
    }
}

fn chunks_in(folder: &TempDir) -> usize {
    std::fs::read_dir(folder.path().join("shop/chunks")).map_or(0, Iterator::count)
}

#[tokio::test]
async fn the_writer_uploads_only_the_first_chunk_and_a_small_backup_needs_no_replica() {
    let ((folder, repository), database) = (repository().await, Database::new(1, 0));
    database.write(2000);
    let repositories = vec![repository.clone(); 4];
    let instances = Instances { database: &database, repositories, chunks: Mutex::default(), unresponsive: None };
    let full = instances.take(&repository, 1).await;
    let by_replicas = std::mem::take(&mut *instances.chunks.lock());
    assert!(!by_replicas.contains(&0) && by_replicas.iter().sum::<usize>() + 1 == full.chunks.len(), "{by_replicas:?}");
    assert_eq!(chunks_in(&folder), full.chunks.len() + 1, "only the catalog is beside them");

    // Reading a page changes a row, so the next increment is not small yet.
    instances.take(&repository, 2).await;
    database.now.lock().rows = database.epochs.lock().last().unwrap().rows.clone();
    database.write(3);
    *instances.chunks.lock() = [0; 4];
    assert_eq!((instances.take(&repository, 3).await.chunks.len(), *instances.chunks.lock()), (1, [0; 4]));
}

#[tokio::test]
async fn the_writer_uploads_for_instances_with_other_storage_another_key_or_no_response() {
    let ((folder, shared), (other_folder, other)) = (repository().await, repository().await);
    let key = other_folder.path().join("key");
    std::fs::write(&key, [7; 32]).unwrap();
    let sealed = Repository::open(folder.path().to_str().unwrap(), "shop", key.to_str()).await.unwrap();
    let (database, repositories) = (Database::new(2, 0), vec![shared.clone(), other, sealed, shared.clone()]);
    database.write(2000);
    let instances = Instances { database: &database, repositories, chunks: Mutex::default(), unresponsive: Some(3) };
    let taken = instances.take(&shared, 1).await;
    assert_eq!(instances.chunks.lock().map(|chunks| chunks > 0), [true, false, false, true]);
    assert_eq!([chunks_in(&folder), chunks_in(&other_folder)], [taken.chunks.len() + 1, 0]);
}

#[tokio::test]
async fn the_writer_uploads_for_an_instance_with_another_current_key() {
    let ((folder, _), database) = (repository().await, Database::new(3, 0));
    let (current, other) = (with_keys(&folder, &[1]).await, with_keys(&folder, &[2, 1]).await);
    let repositories = vec![current.clone(), other, with_keys(&folder, &[1, 2]).await, current.clone()];
    database.write(2000);
    let instances = Instances { database: &database, repositories, chunks: Mutex::default(), unresponsive: None };
    instances.take(&current, 1).await;
    assert_eq!(instances.chunks.lock().map(|chunks| chunks > 0), [true, false, true, true]);
}

#[tokio::test]
async fn a_divided_backup_resumes_after_any_failure() {
    for seed in 0..10 {
        let ((_folder, repository), database) = (repository().await, Database::new(seed, 8));
        let repositories = vec![repository.clone(); 4];
        let instances = Instances { database: &database, repositories, chunks: Mutex::default(), unresponsive: None };
        for run in 0..3 {
            database.write(500);
            instances.take(&repository, run).await;
        }
    }
}
