//! The S3 bucket that servers back up to. While there are faults, it refuses requests, loses them or their answers,
//! and carries some out late.

use crate::context::{Phase, SECOND, Sim};
use nats_server::base::net::Stream;
use nats_testkit::s3::{BUCKET, Bucket, Request, refusal};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const PORT: u16 = 9000;
/// Serves [`Target::frozen`], without faults.
const FROZEN_PORT: u16 = 9001;
pub const KEY: &str = "secret";

#[derive(Default)]
pub struct Target {
    pub bucket: RefCell<Bucket>,
    /// A copy for the checks: what the bucket would have if all servers had died at that moment.
    pub frozen: RefCell<Bucket>,
    /// The requests for objects of the stream `CONTENT`.
    pub requests: Cell<u64>,
}

pub fn url() -> String {
    format!("s3://{BUCKET}/sim")
}

pub fn frozen_endpoint() -> String {
    format!("http://clients:{FROZEN_PORT}")
}

/// The servers' settings, to follow others of `jetstream`.
pub fn config(sim: &Sim) -> String {
    let Some(keep) = sim.plan.keeps_backups else { return String::new() };
    let key = if sim.plan.cipher.is_some() { format!("key: {KEY},") } else { String::new() };
    format!(
        ", backup {{ url: '{}', endpoint: 'http://clients:{PORT}', access_key: a, secret_key: s, {key} every: '3s', \
         keep: '{}s' }}",
        url(),
        keep.as_secs()
    )
}

pub fn start(sim: &Rc<Sim>) {
    for port in [PORT, FROZEN_PORT] {
        sim.spawn(async move |sim| {
            let listener = sim.env.net().listen("0.0.0.0", port).await.expect("the port is free");
            while let Ok((stream, _)) = listener.accept().await {
                sim.spawn(async move |sim| {
                    serve(&sim, &stream, port).await;
                    Ok(())
                });
            }
            Ok(())
        });
    }
}

async fn serve(sim: &Sim, stream: &Stream, port: u16) -> Option<()> {
    let (mut input, mut chunk) = (Vec::new(), vec![0; 16 << 10]);
    let request = loop {
        let len = stream.read(&mut chunk).await.ok().filter(|len| *len > 0)?;
        input.extend_from_slice(&chunk[..len]);
        if let Some(request) = Request::decode(&input) {
            break request;
        }
    };
    let answer = match port {
        FROZEN_PORT => sim.target.frozen.borrow_mut().answer(&request),
        _ => answer_with_faults(sim, &request).await?,
    };
    stream.write_all(&answer).await.ok()
}

async fn answer_with_faults(sim: &Sim, request: &Request) -> Option<Vec<u8>> {
    let fault = (sim.phase.get() == Phase::Faults).then(|| sim.world.below(60));
    sim.target.requests.update(|count| count + u64::from(request.key.contains("CONTENT")));
    match fault {
        Some(0) => return Some(refusal(503, "SlowDown")),
        Some(1) => return Some(refusal(403, "AccessDenied")),
        Some(2) => return None,
        // Longer than a server waits. A write that came later than `keep` could begin a removed series again.
        Some(3) => sim.sleep(sim.up_to(25 * SECOND)).await,
        Some(4..=9) => sim.sleep(sim.up_to(2 * SECOND)).await,
        _ => {}
    }
    let answer = sim.target.bucket.borrow_mut().answer(request);
    sim.trace(format_args!("the target does {} {}", request.method, request.key));
    (fault != Some(10)).then_some(answer)
}
