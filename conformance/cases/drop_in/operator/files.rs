//! Configurations, credentials and store directories.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::leafs::node;
use crate::kit::free_port;
use nats_server::base::Env;
use nats_server::store::file::compress::{Unpacked, decompress, is_packed};
use nats_server::store::file::hash::KeyedHash;
use nats_server::store::file::record::{append_message, message_len};
use serde_json::{Value, json};
use std::path::Path;

crate::cases! {
    "",
    better sizes_beyond_64_bits => "wide-sizes",
    wire missing_credentials_are_logged_at_the_start => [],
    library a_directory_that_cannot_be_synced => [],
    library a_length_that_reads_as_the_mark_of_compression => [],
    better a_stream_is_loaded_by_its_information => "store-commands",
}

async fn sizes_beyond_64_bits(cx: Cx) {
    for size in ["17179869185GB", "'16777217T'"] {
        let exit = cx.check_config(&format!("jetstream {{ max_file_store: {size} }}")).await;
        assert_eq!(exit.stderr.contains("out of the range"), !cx.on_upstream(), "{exit:?}");
        assert_eq!(exit.code == Some(0), cx.on_upstream(), "{exit:?}");
    }
}

async fn missing_credentials_are_logged_at_the_start(cx: Cx) {
    crate::exercises!("log_lines", "ERR|Error reading LeafNode Remote Credentials file %q: %v");
    let remote =
        format!("{{ url: 'nats://127.0.0.1:{}', credentials: '{{dir}}/none' }}", free_port());
    let node = node(&cx, &remote, "").await;
    node.allow_errors("Error reading LeafNode Remote Credentials file");
    let line = node.log_line("Error reading LeafNode Remote Credentials file").await;
    assert!(line.to_lowercase().contains("no such file or directory"), "{line}");
}

/// procfs refuses as some network file systems do.
fn a_directory_that_cannot_be_synced() {
    crate::exercises!("gap_areas", "1.6");
    let refusal = std::fs::File::open("/proc").unwrap().sync_all().unwrap_err();
    assert_eq!(refusal.kind(), std::io::ErrorKind::InvalidInput);
    Env::os().fs().sync_dir(Path::new("/proc")).unwrap();
    Env::os().fs().sync_dir(Path::new("/proc/none")).unwrap_err();
}

fn a_length_that_reads_as_the_mark_of_compression() {
    crate::exercises!("gap_areas", "1.6");
    let some = &b"NATS/1.0\r\na: b\r\n\r\n"[..];
    for (mark, headers) in [(b"cmp\x01", &b""[..]), (b"cmp\x01", some), (b"cmp\0", some)] {
        let len = u32::from_le_bytes(*mark) as usize;
        let payload = vec![0; len - message_len(1, headers.len(), 0)];
        // The second sequence reads as a length and the start of a stream.
        for seq in [1, 0x06ff01] {
            let (mut block, hash) = (Vec::new(), KeyedHash::for_block("S", 1));
            append_message(&mut block, &hash, seq, 0, b"a", headers, &payload).unwrap();
            assert!(block.starts_with(b"cmp") && !is_packed(&block));
            assert_eq!(decompress(&block, &mut Vec::new()), Unpacked::Plain);
        }
    }
}

/// The dump of the new stream lacks the message that has expired, which waits for its marker.
async fn a_stream_is_loaded_by_its_information(cx: Cx) {
    if cx.on_upstream() {
        return assert!(!cx.run(&["store", "load"]).await.stderr.is_empty());
    }
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config =
        json!({"subjects": ["*"], "allow_msg_ttl": true, "subject_delete_marker_ttl": 60e9 as i64});
    js.create("S", config).await;
    let info = cx.file("info.json", &js.ask("STREAM.INFO.S", Value::Null).await.to_string());
    let hdrs = data_encoding::BASE64.encode(b"NATS/1.0\r\nNats-TTL: 60\r\n\r\n");
    let lasting = json!({"subject": "lasting", "seq": 1, "time": "2020-01-01T00:00:00Z"});
    let expired = json!({"subject": "expired", "seq": 2, "hdrs": hdrs, "time": lasting["time"]});
    let lines = std::fs::File::open(cx.file("lines", &format!("{lasting}\n{expired}\n"))).unwrap();
    let dir = cx.dir().join("loaded/jetstream/A/streams/S");
    let mut load = cx.target().command();
    load.args(["store", "load"]).arg(&dir).arg("--stream").arg(info);
    let loaded = load.stdin(lines).output().unwrap();
    assert!(loaded.status.success(), "{loaded:?}");
    let dump = ["store", "dump", dir.to_str().unwrap(), "--salvage"];
    assert_eq!(cx.run(&dump[..3]).await.stdout, format!("{lasting}\n"));
    assert_eq!(cx.run(&dump).await.stdout.lines().count(), 2);
}
