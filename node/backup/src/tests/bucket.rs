//! A bucket in memory, with paged listings, latency, a slow link, a size limit and missing permissions.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;

/// Objects in one page of a listing; S3 has a hundred times as many.
const PAGE: usize = 10;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Behavior {
    pub(super) page_time: Duration,
    /// Transfer time of each byte.
    pub(super) byte_time: Duration,
    /// Added to every upload.
    pub(super) upload_time: Duration,
    /// The most bytes that fit.
    pub(super) capacity: Option<u64>,
    /// Objects can be neither deleted nor replaced.
    pub(super) is_append_only: bool,
    /// One in this many downloads and listings fails.
    pub(super) failure_period: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Bucket {
    pub(super) behavior: Arc<Mutex<Behavior>>,
    objects: Arc<InMemory>,
    index: Arc<Mutex<BTreeMap<Path, ObjectMeta>>>,
    reads: Arc<AtomicU64>,
}

impl Bucket {
    /// The keys that contain `part`, in order.
    pub(super) fn keys(&self, part: &str) -> Vec<Path> {
        self.index.lock().keys().filter(|key| key.as_ref().contains(part)).cloned().collect()
    }

    /// Makes an object that is only listed.
    pub(super) fn add_listed(&self, key: &str) {
        let location = Path::from(key);
        let meta = ObjectMeta { location, last_modified: Default::default(), size: 0, e_tag: None, version: None };
        self.index.lock().insert(meta.location.clone(), meta);
    }

    fn begin_read(&self) -> Result<()> {
        let reads = self.reads.fetch_add(1, Ordering::Relaxed);
        match self.behavior().failure_period {
            Some(period) if reads.is_multiple_of(period) => Err(refusal("the response was cut off")),
            _ => Ok(()),
        }
    }

    fn behavior(&self) -> Behavior {
        *self.behavior.lock()
    }
}

fn refusal(why: &str) -> Error {
    Error::Generic { store: "bucket", source: why.into() }
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(&self, key: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let (behavior, bytes) = (self.behavior(), payload.content_length());
        tokio::time::sleep(behavior.upload_time + behavior.byte_time * bytes as u32).await;
        if behavior.is_append_only && self.index.lock().contains_key(key) {
            return Err(refusal("access denied"));
        }
        let used = || self.index.lock().values().map(|object| object.size).sum::<u64>();
        if behavior.capacity.is_some_and(|capacity| used() + bytes as u64 > capacity) {
            return Err(refusal("no space left"));
        }
        let result = self.objects.put_opts(key, payload, options).await?;
        let meta = self.objects.head(key).await?;
        self.index.lock().insert(key.clone(), meta);
        Ok(result)
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        self.begin_read()?;
        let result = self.objects.get_opts(key, options).await?;
        let (meta, range, attributes) = (result.meta.clone(), result.range.clone(), result.attributes.clone());
        let time = self.behavior().byte_time * meta.size as u32;
        let body = stream::once(async move {
            tokio::time::sleep(time).await;
            result.bytes().await
        });
        Ok(GetResult {
            payload: GetResultPayload::Stream(body.boxed()),
            meta,
            range,
            attributes,
            extensions: Default::default(),
        })
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let delete = move |key: Path| {
            let this = this.clone();
            async move {
                if this.behavior().is_append_only {
                    return Err(refusal("access denied"));
                }
                this.index.lock().remove(&key);
                this.objects.delete(&key).await.map(|()| key)
            }
        };
        keys.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, prefix.unwrap())
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        if let Err(error) = self.begin_read() {
            return stream::iter([Err(error)]).boxed();
        }
        let (this, prefix) = (self.clone(), prefix.unwrap().clone());
        let pages = stream::unfold(Some(offset.clone()), move |after| {
            let (this, prefix) = (this.clone(), prefix.clone());
            async move {
                let after = after?;
                tokio::time::sleep(this.behavior().page_time).await;
                let index = this.index.lock();
                let later = index.range((Bound::Excluded(after), Bound::Unbounded)).map(|(_, object)| object);
                let inside = later.take_while(|object| object.location.as_ref().starts_with(prefix.as_ref()));
                let page = Vec::from_iter(inside.take(PAGE).cloned());
                let next = page.get(PAGE - 1).map(|last| last.location.clone());
                Some((stream::iter(page).map(Ok), next))
            }
        });
        pages.flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(refusal("backups use no multipart uploads"))
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(refusal("backups copy no objects"))
    }
}
