//! Starts that are refused, and starts that take long.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::kit::{PATIENCE, Raw, eventually, free_port};
use serde_json::json;
use std::fs;
use tokio::net::unix::pipe;

crate::cases! {
    "server/jetstream_tpm_test.go",
    wire a_tpm_is_refused => ["TestJetStreamInvalidConfig"],
    wire monitoring_answers_during_recovery => [],
    not_applicable "TestJetStreamTPMAll" => "built for Windows only, and needs a TPM chip; elsewhere upstream refuses the option",
    not_applicable "TestJetStreamTPMBasic" => "built for Windows only, and needs a TPM chip; elsewhere upstream refuses the option",
    not_applicable "TestJetStreamTPMKeyBadPassword" => "built for Windows only, and needs a TPM chip; elsewhere upstream refuses the option",
    not_applicable "TestJetStreamTPMKeyWithPCR" => "built for Windows only, and needs a TPM chip; elsewhere upstream refuses the option",
    not_applicable "server/tpm/js_ek_tpm_test.go::TestLoadJetStreamEncryptionKeyFromTPM" => "built for Windows only, and needs a TPM chip; elsewhere upstream refuses the option",
    not_applicable "server/tpm/js_ek_tpm_test.go::TestLoadJetStreamEncryptionKeyFromTPMBasic" => "built for Windows only, and needs a TPM chip; elsewhere upstream refuses the option",
}

async fn a_tpm_is_refused(cx: Cx) {
    for (key, refusal) in [
        ("", "TPM functionality is not supported on this platform"),
        ("key: secret", "JetStream encryption key may not be used with TPM options"),
    ] {
        let tpm = "store_dir: '{dir}/js', tpm { keys_file: '{dir}/keys', encryption_password: pw }";
        let exit = cx.launch().config(&format!("jetstream {{ {tpm}\n{key} }}")).run().await;
        assert_eq!(exit.code, Some(1));
        assert!(exit.stderr.contains(&format!("Can't start JetStream: {refusal}")), "{exit:?}");
    }
}

/// A service manager can tell a server that recovers from a dead one: it is alive, and not ready.
async fn monitoring_answers_during_recovery(cx: Cx) {
    crate::exercises!("field_statements", "F17b");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    js.create("SLOW", json!({})).await;
    js.publish("S", "", "kept").await;
    server.stop().await;
    // Recovery waits at this pipe for as long as the case keeps it open.
    let slow = cx.dir().join("js/jetstream/$G/streams/SLOW/meta.inf");
    let (meta, port) = (fs::read(&slow).unwrap(), free_port());
    fs::remove_file(&slow).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&slow).status().unwrap().success());
    let probe = async {
        let mut writer = None;
        eventually(PATIENCE, async || {
            writer = pipe::OpenOptions::new().open_sender(&slow).ok();
            writer.is_some()
        })
        .await;
        for (path, status) in [("/", " 200 "), ("/healthz", " 500 ")] {
            let mut http = Raw::tcp(([127, 0, 0, 1], port).into()).await;
            http.send(format!("GET {path} HTTP/1.0\r\n\r\n")).await;
            let line = http.read_line().await;
            assert!(line.contains(status), "{path}: {line}");
        }
        fs::remove_file(&slow).unwrap();
        fs::write(&slow, &meta).unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut writer.unwrap(), &meta).await.unwrap();
    };
    let (server, ()) = tokio::join!(cx.server(&format!("{ON}\nhttp: '127.0.0.1:{port}'")), probe);
    assert_eq!(server.get("/healthz").await.status, 200);
    assert_eq!(Js::new(&server).await.extent("S").await, [1, 1, 1]);
}
