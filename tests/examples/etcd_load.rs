//! A load generator for etcd in `bench/run`, modelled on pgbench: each client has its own connection, and sends its
//! next request after the last response. Keys are uniformly distributed, and reads are linearizable. Any error ends the
//! run.
//!
//! Arguments: `fill`, `upsert` or `get`; the local port; clients; seconds; keys. Prints one line for each request, with
//! its latency in microseconds.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

const VALUE_BYTES: usize = 100;
const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// Both a `PutRequest` and, without a value, a `RangeRequest` for one key.
#[derive(Clone, prost::Message)]
struct Request {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    value: Vec<u8>,
}

struct Client(Grpc<Channel>);

impl Client {
    async fn call(&mut self, method: &'static str, key: u64) -> anyhow::Result<Duration> {
        let value = if method == PUT { vec![b'x'; VALUE_BYTES] } else { Vec::new() };
        let request = tonic::Request::new(Request { key: key.to_be_bytes().to_vec(), value });
        let began = Instant::now();
        self.0.ready().await?;
        self.0.unary(request, PathAndQuery::from_static(method), ProstCodec::<Request, ()>::default()).await?;
        Ok(began.elapsed())
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [work, port, clients, seconds, keys] = &arguments[..] else { bail!("wanted: WORK PORT CLIENTS SECONDS KEYS") };
    let (clients, keys, length): (usize, u64, _) =
        (clients.parse()?, keys.parse()?, Duration::from_secs(seconds.parse()?));
    let (method, fills) = match work.as_str() {
        "fill" => (PUT, true),
        "upsert" => (PUT, false),
        "get" => (RANGE, false),
        other => bail!("{other} is neither fill, upsert nor get"),
    };
    let endpoint = Channel::from_shared(format!("http://127.0.0.1:{port}"))?;
    let channels = futures::future::try_join_all((0..clients).map(|_| endpoint.connect())).await.context("connect")?;
    let end = Instant::now() + length;
    let running = (0..).zip(channels).map(|(number, channel)| {
        tokio::spawn(async move {
            let (mut client, mut latencies) = (Client(Grpc::new(channel)), Vec::new());
            let mut share = (number..keys).step_by(clients);
            let drawn = || (Instant::now() < end).then(|| rand::random_range(0..keys));
            while let Some(key) = if fills { share.next() } else { drawn() } {
                latencies.push(client.call(method, key).await?);
            }
            anyhow::Ok(latencies)
        })
    });
    let all = futures::future::try_join_all(running).await?;
    let mut out = std::io::BufWriter::new(std::io::stdout());
    for latencies in all {
        latencies?.iter().try_for_each(|latency| writeln!(out, "{}", latency.as_micros()))?;
    }
    Ok(out.flush()?)
}
