//! The simulated machines behave as real ones do, and a seed fixes everything.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

use std::collections::HashSet;
use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use quorate_platform::{Listener, Socket};
use quorate_simulator::{Crash, Exit, Host, Link, now, run};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const ECHO: &str = "10.0.0.1:7";

async fn start_echo(host: Host) {
    host.start(async |_| {
        let listener = Listener::bind(ECHO).unwrap();
        loop {
            let (mut reader, mut writer) = tokio::io::split(listener.accept().await.unwrap().0);
            tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
        }
    });
    sleep(SECOND).await;
}

async fn echo(socket: &mut Socket, bytes: usize) -> std::io::Result<()> {
    let exchange = async {
        socket.write_all(&vec![7; bytes]).await?;
        socket.read_exact(&mut vec![0; bytes]).await.map(drop)
    };
    timeout(5 * SECOND, exchange).await?
}

fn with_host<F: Future<Output = ()> + 'static>(seed: u64, test: impl FnOnce(Host) -> F + Send) {
    let directory = tempfile::tempdir().unwrap();
    run(seed, || test(Host::add(directory.path())));
}

#[test]
fn clocks_hashes_and_random_numbers_come_from_the_seed() {
    let observe = |seed| {
        run(seed, async || {
            let began = Instant::now();
            sleep(3 * SECOND).await;
            let order: Vec<u32> = HashSet::<u32>::from_iter(0..50).into_iter().collect();
            (began.elapsed(), SystemTime::now(), order, rand::random::<u64>(), uuid::Uuid::new_v4())
        })
    };
    let (first, again, other) = (observe(1), observe(1), observe(2));
    assert_eq!(first, again);
    assert_eq!(first.0, 3 * SECOND);
    assert!(first.2 != other.2 && first.3 != other.3 && first.4 != other.4);
}

#[test]
fn a_killed_process_refuses_and_a_machine_without_power_is_silent() {
    with_host(1, async |host| {
        start_echo(host).await;
        let mut socket = Socket::connect(ECHO).await.unwrap();
        echo(&mut socket, 10).await.unwrap();
        host.crash(Crash::Kill);
        assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(Socket::connect(ECHO).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);

        start_echo(host).await;
        let mut socket = Socket::connect(ECHO).await.unwrap();
        host.crash(Crash::PowerCut);
        assert_eq!(echo(&mut socket, 10).await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(timeout(SECOND, Socket::connect(ECHO)).await.is_err());
        start_echo(host).await;
        assert_eq!(socket.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn a_large_segment_stalls_its_connection_until_the_link_heals() {
    with_host(1, async |host| {
        start_echo(host).await;
        Host::DRIVER.set_link(host, Link { segment_bytes_max: 1400, ..Link::default() });
        let (mut small, mut large) = (Socket::connect(ECHO).await.unwrap(), Socket::connect(ECHO).await.unwrap());
        assert_eq!(echo(&mut large, 2000).await.unwrap_err().kind(), ErrorKind::TimedOut);
        echo(&mut small, 1000).await.unwrap();
        Host::DRIVER.set_link(host, Link::default());
        let healed = now();
        large.read_exact(&mut [0; 2000]).await.unwrap();
        assert!(now() - healed > SECOND, "retransmissions back off");
    });
}

#[test]
fn a_frozen_process_answers_when_it_is_thawed() {
    with_host(1, async |host| {
        start_echo(host).await;
        host.change(|conditions| conditions.is_frozen = true);
        let mut socket = Socket::connect(ECHO).await.unwrap();
        assert_eq!(echo(&mut socket, 10).await.unwrap_err().kind(), ErrorKind::TimedOut);
        host.change(|conditions| conditions.is_frozen = false);
        socket.read_exact(&mut [0; 10]).await.unwrap();
    });
}

/// The content of the file `file` after a crash in the third sync of `program`.
fn content_after(crash: Crash, seed: u64, program: fn(&Path) -> std::io::Result<()>) -> Vec<u8> {
    let (report, mut contents) = mpsc::unbounded_channel();
    with_host(seed, async move |host| {
        host.crash_in_sync(Some((crash, 2)));
        host.start(async move |directory| program(&directory).map_err(|error| error.to_string()));
        sleep(SECOND).await;
        assert_eq!(host.exit(), Some(Exit::Crashed));
        host.start(async move |directory| {
            report.send(std::fs::read(directory.join("file")).unwrap()).map_err(|error| error.to_string())
        });
        sleep(SECOND).await;
    });
    contents.try_recv().unwrap()
}

#[test]
fn only_a_power_cut_loses_data_and_only_what_was_not_synced() {
    let append = |directory: &Path| {
        let mut file = File::create(directory.join("file"))?;
        (0..5).try_for_each(|_| file.write_all(&[1; 4096]).and_then(|()| file.sync_data()))
    };
    assert_eq!(content_after(Crash::Kill, 1, append).len(), 12_288);
    let lengths: HashSet<usize> = (0..20).map(|seed| content_after(Crash::PowerCut, seed, append).len()).collect();
    assert!(lengths.iter().all(|length| (8192..=12_288).contains(length)), "{lengths:?}");
    assert!(lengths.contains(&8192) && lengths.contains(&12_288) && lengths.len() > 2, "{lengths:?}");
}

#[test]
fn a_power_cut_may_undo_a_rename_until_its_directory_is_synced() {
    fn write(path: &Path, text: &str) -> std::io::Result<()> {
        std::fs::write(path, text).and_then(|()| File::open(path)?.sync_all())
    }
    let unsynced = |directory: &Path| {
        write(&directory.join("file"), "old")?;
        write(&directory.join("next"), "new")?;
        std::fs::rename(directory.join("next"), directory.join("file"))?;
        File::open(directory)?.sync_all()
    };
    let synced = |directory: &Path| {
        write(&directory.join("next"), "new")?;
        std::fs::rename(directory.join("next"), directory.join("file"))?;
        File::open(directory)?.sync_all()?;
        write(&directory.join("other"), "")
    };
    let contents = |program| HashSet::from_iter((0..20).map(|seed| content_after(Crash::PowerCut, seed, program)));
    assert_eq!(contents(unsynced), HashSet::from([b"old".to_vec(), b"new".to_vec()]));
    assert_eq!(contents(synced), HashSet::from([b"new".to_vec()]));
}
