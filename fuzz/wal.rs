//! Recovery of the shared Raft log from any records.

use nats_server::base::Env;
use nats_server::model::StorageType;
use nats_server::raft::log::SharedLog;
use nats_server::store::file::hash::KeyedHash;
use nats_server::store::wal::{Options, SEGMENT_LEN, Wal};
use std::path::Path;
use std::sync::Arc;

const SEGMENT: &str = "0000000001.00.wal";

/// The input is a list of `kind u8, log u8, number u16, length u8, body`. Each becomes a record with
/// valid checksums, except that a kind above 127 gives only the body. A log that opens must open again
/// with the same groups.
pub fn wal(mut data: &[u8]) {
    let (hash, boot, mut file) = (KeyedHash::named(SEGMENT), (data.len() % 2) as u8, Vec::new());
    while let [kind, log, low, high, len, rest @ ..] = data {
        let body;
        (body, data) = rest.split_at(rest.len().min((*len).into()));
        if *kind < 128 {
            let header = [
                &[b'W', b'L', kind & 7, kind >> 6][..],
                &(body.len() as u32).to_le_bytes(),
                &crc32c::crc32c(body).to_le_bytes(),
                &u64::from(*log).to_le_bytes(),
                &i64::from(i16::from_le_bytes([*low, *high])).to_le_bytes(),
            ]
            .concat();
            let sum = hash.sum(&[&header, &(file.len() as u64).to_le_bytes()]);
            file.extend(header.into_iter().chain(sum));
        }
        file.extend(body);
    }
    let env = Env::simulated(0);
    env.fs().write(&Path::new("/wal").join(SEGMENT), &file, 0).expect("it is in memory");
    let options = Options {
        dir: "/wal".into(),
        set_aside: "/aside".into(),
        keys: None,
        segment_len: SEGMENT_LEN,
        always_synced: true,
        boot: Some([boot; 16]),
    };
    let Ok(first) = Wal::open(&env, options.clone()).map(|(wal, _)| Arc::new(wal)) else { return };
    first.names().iter().for_each(|name| drop(SharedLog::open(&first, name, StorageType::File)));
    assert_eq!(Wal::open(&env, options).expect("it has opened before").0.names(), first.names());
}
