//! Whether the certificates of clients are still good (`ocsp_peer`).

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::Cx;
use crate::cases::ocsp::{Authority, Cert, Extras, Word, stapled};
use crate::kit::tls::TlsClient;
use crate::kit::{PATIENCE, Raw, Server, eventually};

crate::cases! {
    "test/ocsp_peer_test.go",
    wire good_clients => ["TestOCSPPeerGoodClients", "TestOCSPPeerGoodClientsNoneCache", "TestOCSPPeerGoodClientsLocalCache"],
    wire clients_that_are_not_good => ["TestOCSPPeerUnknownClient", "TestOCSPPeerRevokedClient", "TestOCSPPeerUnknownAndRevokedIntermediate"],
    wire others_may_be_let_in => ["TestOCSPPeerWarnOnlyOption", "TestOCSPPeerUnknownIsGoodOption"],
    wire authorities_that_do_not_answer => ["TestOCSPPeerAllowWhenCAUnreachableOption", "TestOCSPResponseCacheLocalStoreOpt"],
    wire revocations_are_preserved => ["TestOCSPPeerPreserveRevokedCacheItem"],
    wire the_cache_is_written_now_and_then => ["TestOCSPPeerIncrementalSaveLocalCache"],
    wire who_signs_for_the_authority => [
        "TestOCSPPeerUndelegatedCAResponseSigner", "TestOCSPPeerDelegatedCAResponseSigner",
        "TestOCSPPeerBadDelegatedCAResponseSigner",
    ],
    wire answers_that_say_no_end => ["TestOCSPPeerNextUpdateUnset"],
    wire the_kind_of_cache => ["TestOCSPResponseCacheMonitor", "TestOCSPResponseCacheChangeAndReload"],
    wire both_sides_are_good => ["TestOCSPStapleFeatureInterop", "TestOCSPMonitoringPort"],
    wire events_name_the_certificates => [],
}

/// A root and an authority below it, which issues the certificates of server and clients.
struct Realm {
    root: Authority,
    between: Authority,
    own: Cert,
}

impl Realm {
    async fn new(dir: &Path) -> Self {
        let root = Authority::new(dir, "root").await;
        let between = root.below("between").await;
        root.say_of(&between, Word::Good);
        let own = between.issue("localhost", Extras::default());
        between.say(&own, Word::Good);
        Self { root, between, own }
    }

    /// A configuration with these options of `ocsp_peer` and this at its top level.
    fn config(&self, peer: &str, more: &str) -> String {
        format!(
            "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?}, timeout: 5, verify: true
                    ocsp_peer: {peer} }}
             {more}",
            self.own.identity.cert,
            self.own.identity.key,
            self.root.ca(),
        )
    }

    /// A client of whose certificate the authority says this.
    fn client(&self, word: Word) -> Cert {
        let cert = self.between.issue("client", Extras::default());
        self.between.say(&cert, word);
        cert
    }
}

const CACHE: &str = "ocsp_cache { type: local, local_store: '{dir}/rc' }";
const CHECK: &str = "{ verify: true, ca_timeout: 5 }";

fn tls(cert: &Cert) -> TlsClient {
    TlsClient::new().identity(&cert.identity)
}

async fn enters(server: &Server, cert: &Cert) -> Raw {
    let mut c = server.raw_tls(&tls(cert)).await;
    c.connect(json!({"verbose": false})).await;
    c.flush().await;
    c
}

async fn is_refused(server: &Server, cert: &Cert) {
    server.allow_errors("client not OCSP valid");
    let from = server.log().len();
    let mut c = server.raw().await;
    c.info().await;
    c.start_tls_refused(&tls(cert)).await;
    server.log_line_from(from, "client not OCSP valid").await;
}

async fn cache(server: &Server) -> Value {
    server.varz().await["ocsp_peer_cache"].clone()
}

async fn good_clients(cx: Cx) {
    crate::exercises!("config_keys", "tls|ocsp_peer", "<tls>.ocsp_peer|verify", "top|ocsp_cache");
    for (peer, options) in [
        ("true", CACHE.to_owned()),
        (CHECK, CACHE.to_owned()),
        (CHECK, "ocsp_cache: false".to_owned()),
        (CHECK, "ocsp_cache { type: none }".to_owned()),
    ] {
        let realm = Realm::new(cx.dir()).await;
        let server = cx.server(&realm.config(peer, &options)).await;
        assert_eq!(server.varz().await["tls_ocsp_peer_verify"], true);
        let client = realm.client(Word::Good);
        enters(&server, &client).await;
        enters(&server, &client).await;
        let (asked, stats) = (realm.between.asked(), cache(&server).await);
        if options == CACHE {
            assert_eq!(asked.len(), 1);
            let counts =
                ["cache_hits", "cache_misses", "cached_responses", "cached_good_responses"];
            assert_eq!(counts.map(|name| stats[name].clone()), [2, 2, 2, 2].map(Value::from));
        } else {
            assert_eq!((asked.len(), stats), (2, Value::Null));
        }
    }
}

async fn clients_that_are_not_good(cx: Cx) {
    let realm = Realm::new(cx.dir()).await;
    let server = cx.server(&realm.config("true", "ocsp_cache: false")).await;
    for word in [Word::Unknown, Word::Revoked] {
        is_refused(&server, &realm.client(word)).await;
    }
    let client = realm.client(Word::Good);
    enters(&server, &client).await;
    for word in [Word::Unknown, Word::Revoked] {
        realm.root.say_of(&realm.between, word);
        is_refused(&server, &client).await;
    }
}

async fn others_may_be_let_in(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "<tls>.ocsp_peer|warn_only",
        "<tls>.ocsp_peer|unknown_is_good"
    );
    let realm = Realm::new(cx.dir()).await;
    let start = async |option: &str| {
        let peer = format!("{{ verify: true, {option} }}");
        cx.server(&realm.config(&peer, "ocsp_cache: false")).await
    };
    let (revoked, unknown) = (realm.client(Word::Revoked), realm.client(Word::Unknown));
    let server = start("warn_only: true").await;
    enters(&server, &revoked).await;
    server.log_line("but WarnOnly is true so allowing").await;
    let server = start("unknown_is_good: true").await;
    enters(&server, &unknown).await;
    is_refused(&server, &revoked).await;
}

async fn authorities_that_do_not_answer(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "<tls>.ocsp_peer|allow_when_ca_unreachable",
        "ocsp_cache|local_store"
    );
    let realm = Realm::new(cx.dir()).await;
    realm.between.answer_so(|manner| manner.holds = Some(Duration::from_secs(4)));
    let revoked = realm.client(Word::Revoked);
    // What an authority said long ago counts only if it revoked the certificate.
    let peer = "{ verify: true, allowed_clockskew: 0, allow_when_ca_unreachable: true }";
    let more = "ocsp_cache { local_store: '{dir}/rc', preserve_revoked: true }";
    let config = realm.config(peer, more);
    let mut server = cx.server(&config).await;
    server.allow_errors("client not OCSP valid");
    let _ = server.raw_tls(&tls(&revoked)).await;
    eventually(PATIENCE, async || cache(&server).await["cached_revoked_responses"] == 1).await;
    server.stop().await;
    assert!(cx.dir().join("rc/cache.json").exists());
    let server = cx.server(&config).await;
    assert_eq!(cache(&server).await["cached_revoked_responses"], 1);
    realm.between.answer_so(|manner| manner.answers = false);
    eventually(PATIENCE, async || {
        server.allow_errors("client not OCSP valid");
        let _ = server.raw_tls(&tls(&revoked)).await;
        server.log().contains("cached revocation exists so rejecting")
    })
    .await;
    enters(&server, &realm.client(Word::Unknown)).await;
    server.log_line("no cached revocation so allowing").await;
    let strict = cx.server(&realm.config("true", "ocsp_cache: false")).await;
    is_refused(&strict, &realm.client(Word::Good)).await;
}

async fn revocations_are_preserved(cx: Cx) {
    crate::exercises!("config_keys", "ocsp_cache|preserve_revoked");
    let realm = Realm::new(cx.dir()).await;
    realm.between.answer_so(|manner| manner.holds = Some(Duration::from_secs(4)));
    let client = realm.client(Word::Revoked);
    let more = "ocsp_cache { local_store: '{dir}/rc', preserve_revoked: true }";
    let peer = "{ verify: true, allowed_clockskew: 0 }";
    let server = cx.server(&realm.config(peer, more)).await;
    is_refused(&server, &client).await;
    // Once the answer is old, a newer one replaces it.
    realm.between.answer_so(|manner| manner.answers = false);
    eventually(PATIENCE, async || {
        let _ = server.raw_tls(&tls(&client)).await;
        server.log().contains("Attempt to obtain OCSP response from CA responder")
    })
    .await;
    assert_eq!(cache(&server).await["cached_revoked_responses"], 1);
    realm.between.answer_so(|manner| {
        (manner.answers, manner.holds) = (true, Some(Duration::from_secs(3600)));
    });
    realm.between.say(&client, Word::Good);
    enters(&server, &client).await;
    let stats = cache(&server).await;
    assert_eq!(
        (&stats["cached_revoked_responses"], &stats["cached_good_responses"]),
        (&Value::Null, &json!(2))
    );
}

async fn the_cache_is_written_now_and_then(cx: Cx) {
    crate::exercises!("config_keys", "ocsp_cache|save_interval", "ocsp_cache|type");
    crate::exercises!("disk_formats", "<ocsp local_store>/cache.json (default _rc_)");
    let realm = Realm::new(cx.dir()).await;
    let more = "ocsp_cache { type: local, local_store: '{dir}/rc', save_interval: 1 }";
    let server = cx.server(&realm.config("true", more)).await;
    let path = cx.dir().join("rc/cache.json");
    for count in [2, 3] {
        enters(&server, &realm.client(Word::Good)).await;
        eventually(PATIENCE, async || {
            let file = std::fs::read(&path).unwrap_or_default();
            let answers: Value = serde_json::from_slice(&file).unwrap_or_default();
            let good =
                |answer: &Value| answer["resp_status"] == "good" && answer["resp"].is_string();
            answers.as_object().is_some_and(|all| all.len() == count && all.values().all(good))
        })
        .await;
    }
}

async fn who_signs_for_the_authority(cx: Cx) {
    let realm = Realm::new(cx.dir()).await;
    let server = cx.server(&realm.config("true", "ocsp_cache: false")).await;
    let client = realm.client(Word::Good);
    enters(&server, &client).await;
    realm.between.delegate(true);
    enters(&server, &client).await;
    realm.between.delegate(false);
    is_refused(&server, &client).await;
    server.log_line("Invalid OCSP response delegation: CN=client").await;
}

async fn answers_that_say_no_end(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "<tls>.ocsp_peer|cache_ttl_when_next_update_unset",
        "<tls>.ocsp_peer|allowed_clockskew"
    );
    for (ttl, asked) in [(3600, 1), (2, 2)] {
        let realm = Realm::new(cx.dir()).await;
        realm.between.answer_so(|manner| manner.holds = None);
        let peer = format!(
            "{{ verify: true, allowed_clockskew: 0, cache_ttl_when_next_update_unset: {ttl} }}"
        );
        let server = cx.server(&realm.config(&peer, CACHE)).await;
        let client = realm.client(Word::Good);
        enters(&server, &client).await;
        enters(&server, &client).await;
        if asked > 1 {
            eventually(PATIENCE, async || {
                enters(&server, &client).await;
                realm.between.asked().len() >= asked
            })
            .await;
        }
        assert_eq!(realm.between.asked().len(), asked);
    }
}

async fn the_kind_of_cache(cx: Cx) {
    crate::exercises!("http_fields", "/varz|ocsp_peer_cache.cache_type");
    let realm = Realm::new(cx.dir()).await;
    let config = |more: &str| realm.config("true", more);
    let server = cx.server(&config("ocsp_cache { type: none }")).await;
    assert_eq!(cache(&server).await, Value::Null);
    for (more, kind) in [
        (CACHE, json!("local")),
        ("ocsp_cache { type: local, local_store: '{dir}/other' }", json!("local")),
    ] {
        server.reload(&config(more)).await;
        eventually(PATIENCE, async || cache(&server).await["cache_type"] == kind).await;
    }
}

async fn both_sides_are_good(cx: Cx) {
    let realm = Realm::new(cx.dir()).await;
    let more =
        format!("{CACHE}\nocsp {{ mode: always }}\nhttps: '127.0.0.1:-1'\nstore_dir: '{{dir}}'");
    let server = cx.server(&realm.config(CHECK, &more)).await;
    server.allow_errors("client didn't provide a certificate");
    assert_eq!(stapled(&server).await, Some(Word::Good));
    let client = realm.client(Word::Good);
    enters(&server, &client).await;
    assert_eq!(server.get_tls(&tls(&client), "/varz").await.status, 200);
    is_refused(&server, &realm.client(Word::Revoked)).await;
}

async fn events_name_the_certificates(cx: Cx) {
    crate::exercises!("gap_areas", "10.10");
    crate::exercises!(
        "events",
        "$SYS.SERVER.<id>.OCSP.PEER.CONN.REJECT",
        "$SYS.SERVER.<id>.OCSP.PEER.LINK.INVALID"
    );
    let realm = Realm::new(cx.dir()).await;
    let accounts = "accounts { $SYS { users: [{user: admin, password: pwd}] } }";
    let server = cx.server(&realm.config("true", &format!("{accounts}\nocsp_cache: false"))).await;
    let mut c = server.raw_tls(&tls(&realm.client(Word::Good))).await;
    c.connect(json!({"user": "admin", "pass": "pwd", "verbose": false})).await;
    c.send("SUB $SYS.SERVER.*.OCSP.PEER.> 1\r\n").await;
    c.flush().await;
    is_refused(&server, &realm.client(Word::Revoked)).await;
    let events: Vec<Value> = c
        .read_msgs(2)
        .await
        .iter()
        .map(|message| serde_json::from_str(&message.payload).expect("JSON"))
        .collect();
    let advisory = |kind: &str| format!("io.nats.server.advisory.v1.ocsp_peer_{kind}");
    assert_eq!(events[0]["type"], advisory("link_invalid"));
    assert_eq!(events[0]["reason"], "Invalid OCSP response status: revoked");
    assert_eq!(events[0]["link"], events[0]["peer"]);
    assert_eq!(events[1]["type"], advisory("reject"));
    assert_eq!(
        (&events[1]["kind"], &events[1]["reason"]),
        (&json!("Client"), &json!("client not OCSP valid"))
    );
    let peer = &events[1]["peer"];
    assert_eq!((&peer["subject"], &peer["issuer"]), (&json!("CN=client"), &json!("CN=between")));
    assert_eq!(*peer, events[0]["peer"]);
}
