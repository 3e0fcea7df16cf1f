//! Exports and imports in claims.

use crate::Cx;
use crate::cases::jwt::{Account, Realm, Signer, now};
use crate::kit::{PATIENCE, Raw, eventually};
use nats_server::auth::nkey::Kind;
use serde_json::{Value, json};

crate::cases! {
    "server/jwt_test.go",
    wire streams_and_services => ["TestJWTAccountBasicImportExport", "TestJWTCircularAccountServiceImport"],
    wire exports_come_and_go => ["TestJWTAccountImportExportUpdates", "TestJWTAccountServiceImportAuthSwitch"],
    wire private_exports_need_a_token => ["TestJWTAccountTokenImportMisuse", "TestJWTAccountImportWrongIssuerAccount"],
    wire tokens_expire => ["TestJWTAccountImportActivationExpires", "TestJWTAccountServiceImportExpires"],
    wire tokens_are_revoked => ["TestJWTImportTokenRevokedAfter", "TestJWTImportTokenRevokedBefore", "TestJWTActivationRevocation"],
    wire a_signing_key_of_tokens_is_removed => ["TestJWTAccountImportSignerRemoved"],
    wire a_place_for_the_importers_key => ["TestJWTAccountProtectedImport"],
    wire several_answers => ["TestJWTAccountExportWithResponseType"],
    wire wildcards_change_places => ["TestJWTAccountImportsWithWildcardSupport"],
}

fn export(kind: &str, subject: &str, private: bool) -> Value {
    json!({"name": subject, "subject": subject, "type": kind, "token_req": private})
}

fn import(from: &Account, kind: &str, subject: &str, local: &str) -> Value {
    let mut import =
        json!({"name": subject, "subject": subject, "account": from.key(), "type": kind});
    if !local.is_empty() {
        import["local_subject"] = json!(local);
    }
    import
}

fn sharing(exports: Value, imports: Value) -> Value {
    json!({"nats": {"exports": exports, "imports": imports}})
}

/// Connects and takes answers without a subscriber as such.
async fn connect(realm: &Realm, account: &Account) -> Raw {
    let mut c = realm.server.raw().await;
    let mut options = account.user(json!({})).options(&c.info().await);
    options["headers"] = json!(true);
    options["no_responders"] = json!(true);
    c.connect(options).await;
    c.flush().await;
    c
}

/// Asks for `subject`, and has `service` answer. Whether the request got there.
async fn reaches(c: &mut Raw, service: &mut Raw, subject: &str) -> bool {
    c.send(format!("SUB answer 9\r\nPUB {subject} answer 2\r\nhi\r\n")).await;
    c.send("PUB answer 3\r\nend\r\n").await;
    let first = c.read_msg().await;
    let refused = first.headers.is_some_and(|headers| headers.contains("503"));
    if refused {
        assert_eq!(c.read_msg().await.payload, "end");
    } else {
        assert_eq!(first.payload, "end", "nobody has answered yet");
        let request = service.read_msg().await;
        let reply = request.reply.unwrap();
        service.send(format!("PUB {reply} 3\r\nyes\r\n")).await;
        assert_eq!(c.read_msg().await.payload, "yes");
    }
    c.send("UNSUB 9\r\n").await;
    !refused
}

async fn streams_and_services(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let [one, other] = [(); 2].map(|()| realm.operator.account(json!({})));
    let exports = json!([export("stream", "foo", false), export("service", "req.echo", false)]);
    // Each imports from the other.
    let back = json!([import(&other, "service", "back", "")]);
    realm.update(&one, sharing(exports, back)).await;
    let imports = json!([
        import(&one, "stream", "foo", "theirs.foo"),
        import(&one, "service", "req.echo", "echo"),
    ]);
    realm.update(&other, sharing(json!([export("service", "back", false)]), imports)).await;
    let mut exporter = connect(&realm, &one).await;
    let mut importer = connect(&realm, &other).await;
    importer.send("SUB theirs.* 1\r\nSUB back 2\r\n").await;
    importer.flush().await;
    exporter.send("SUB req.echo 1\r\nPUB foo 2\r\nhi\r\n").await;
    exporter.flush().await;
    assert_eq!(importer.read_msg().await.brief(), "theirs.foo 1 hi");
    assert!(reaches(&mut importer, &mut exporter, "echo").await);
    assert!(reaches(&mut exporter, &mut importer, "back").await);
}

async fn exports_come_and_go(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let [one, other] = [(); 2].map(|()| realm.operator.account(json!({})));
    let exports =
        |private| json!([export("stream", "foo", private), export("service", "ask", private)]);
    realm.update(&one, sharing(exports(false), json!([]))).await;
    let imports = json!([import(&one, "stream", "foo", ""), import(&one, "service", "ask", "")]);
    realm.update(&other, sharing(json!([]), imports)).await;
    let mut exporter = connect(&realm, &one).await;
    let mut importer = connect(&realm, &other).await;
    exporter.send("SUB ask 1\r\n").await;
    exporter.flush().await;
    assert!(reaches(&mut importer, &mut exporter, "ask").await);
    realm.update(&one, sharing(exports(true), json!([]))).await;
    assert!(!reaches(&mut importer, &mut exporter, "ask").await);
    realm.update(&one, sharing(exports(false), json!([]))).await;
    assert!(reaches(&mut importer, &mut exporter, "ask").await);
    importer.send("SUB * 1\r\n").await;
    importer.flush().await;
    let mut gets = async |n: &str| {
        exporter.send(format!("PUB foo {}\r\n{n}\r\n", n.len())).await;
        exporter.flush().await;
        importer.send("PUB end 0\r\n\r\n").await;
        let first = importer.read_msg().await;
        if first.subject == "foo" {
            assert_eq!(importer.read_msg().await.subject, "end");
        }
        first.subject == "foo"
    };
    assert!(gets("public").await);
    realm.update(&one, sharing(exports(true), json!([]))).await;
    assert!(!gets("private").await);
    realm.update(&one, sharing(json!([]), json!([]))).await;
    assert!(!gets("nothing").await);
    realm.update(&one, sharing(exports(false), json!([]))).await;
    assert!(gets("public again").await);
}

/// Has `importer` import the private service `ask` with this token.
async fn import_with(realm: &Realm, exporter: &Account, importer: &Account, token: Value) {
    let mut import = import(exporter, "service", "ask", "");
    import["token"] = token;
    realm.update(importer, sharing(json!([]), json!([import]))).await;
}

async fn private_exports_need_a_token(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("jwt validation failed");
    let private = sharing(json!([export("service", "ask", true)]), json!([]));
    let one = realm.operator.account(private);
    let [other, third] = [(); 2].map(|()| realm.operator.account(json!({})));
    realm.push(&one.jwt).await;
    let mut exporter = connect(&realm, &one).await;
    exporter.send("SUB ask 1\r\n").await;
    exporter.flush().await;
    import_with(&realm, &one, &other, one.activate(&other, "service", "ask")).await;
    let mut importer = connect(&realm, &other).await;
    assert!(reaches(&mut importer, &mut exporter, "ask").await);
    import_with(&realm, &one, &other, json!("")).await;
    assert!(!reaches(&mut importer, &mut exporter, "ask").await);
    // A key that the exporter does not know signed for it.
    let unknown = Signer::new(Kind::Account);
    let token = one.activate_with(&unknown, &other, "service", "ask", json!({}));
    realm.server.allow_errors("Invalid issuer account");
    import_with(&realm, &one, &other, token).await;
    assert!(!reaches(&mut importer, &mut exporter, "ask").await);
    // Tokens for somebody or something else.
    for token in [
        one.activate(&third, "service", "ask"),
        one.activate(&other, "stream", "ask"),
        one.activate(&other, "service", "other"),
        third.activate(&other, "service", "ask"),
    ] {
        let mut import = import(&one, "service", "ask", "");
        import["token"] = token;
        let jwt = realm.operator.sign(&other, sharing(json!([]), json!([import])));
        let answer = realm.request("$SYS.REQ.CLAIMS.UPDATE", &jwt).await;
        assert_eq!(answer["error"]["code"], 500, "{answer}");
    }
}

async fn tokens_expire(cx: Cx) {
    crate::exercises!("gap_areas", "9.7");
    let realm = Realm::start(&cx, "").await;
    let private = sharing(json!([export("service", "ask", true)]), json!([]));
    let (one, other) = (realm.operator.account(private), realm.operator.account(json!({})));
    realm.push(&one.jwt).await;
    let mut exporter = connect(&realm, &one).await;
    exporter.send("SUB ask 1\r\n").await;
    exporter.flush().await;
    let token =
        |exp: i64| one.activate_with(&one.signer, &other, "service", "ask", json!({"exp": exp}));
    import_with(&realm, &one, &other, token(now() + 3)).await;
    let mut importer = connect(&realm, &other).await;
    assert!(reaches(&mut importer, &mut exporter, "ask").await);
    eventually(PATIENCE, async || !reaches(&mut importer, &mut exporter, "ask").await).await;
    import_with(&realm, &one, &other, token(now() + 100)).await;
    assert!(reaches(&mut importer, &mut exporter, "ask").await);
}

async fn tokens_are_revoked(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let claims = |revocations: Value| {
        let mut export = export("service", "ask", true);
        export["revocations"] = revocations;
        sharing(json!([export]), json!([]))
    };
    let one = realm.operator.account(claims(json!({})));
    let other = realm.operator.account(json!({}));
    realm.push(&one.jwt).await;
    let mut exporter = connect(&realm, &one).await;
    exporter.send("SUB ask 1\r\n").await;
    exporter.flush().await;
    let token =
        |iat: i64| one.activate_with(&one.signer, &other, "service", "ask", json!({"iat": iat}));
    import_with(&realm, &one, &other, token(now() - 10)).await;
    let mut importer = connect(&realm, &other).await;
    for key in [other.key(), "*".to_owned()] {
        assert!(reaches(&mut importer, &mut exporter, "ask").await);
        realm.update(&one, claims(json!({key: now() - 5}))).await;
        assert!(!reaches(&mut importer, &mut exporter, "ask").await);
        import_with(&realm, &one, &other, token(now())).await;
        assert!(reaches(&mut importer, &mut exporter, "ask").await, "issued later");
        realm.update(&one, claims(json!({}))).await;
        import_with(&realm, &one, &other, token(now() - 10)).await;
    }
}

async fn a_signing_key_of_tokens_is_removed(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    realm.server.allow_errors("Invalid issuer account");
    let signer = Signer::new(Kind::Account);
    let claims = |keys: Value| {
        let mut claims = sharing(json!([export("service", "ask", true)]), json!([]));
        claims["nats"]["signing_keys"] = keys;
        claims
    };
    let one = realm.operator.account(claims(json!([signer.key()])));
    let other = realm.operator.account(json!({}));
    realm.push(&one.jwt).await;
    let mut exporter = connect(&realm, &one).await;
    exporter.send("SUB ask 1\r\n").await;
    exporter.flush().await;
    let token = one.activate_with(&signer, &other, "service", "ask", json!({}));
    import_with(&realm, &one, &other, token).await;
    let mut importer = connect(&realm, &other).await;
    assert!(reaches(&mut importer, &mut exporter, "ask").await);
    realm.update(&one, claims(json!([]))).await;
    assert!(!reaches(&mut importer, &mut exporter, "ask").await);
}

async fn a_place_for_the_importers_key(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let mut protected = export("service", "service.*", false);
    let open = sharing(json!([protected]), json!([]));
    protected["account_token_position"] = json!(2);
    let protected = sharing(json!([protected]), json!([]));
    let one = realm.operator.account(protected.clone());
    let [own, foreign] = [(); 2].map(|()| realm.operator.account(json!({})));
    realm.push(&one.jwt).await;
    let mut exporter = connect(&realm, &one).await;
    exporter.send("SUB service.* 1\r\n").await;
    exporter.flush().await;
    let subject = format!("service.{}", own.key());
    for (account, subject, allowed) in
        [(&own, &subject[..], true), (&foreign, "service.foo", false)]
    {
        let imports = json!([import(&one, "service", subject, "")]);
        realm.update(account, sharing(json!([]), imports)).await;
        let mut c = connect(&realm, account).await;
        assert_eq!(reaches(&mut c, &mut exporter, subject).await, allowed, "{subject}");
    }
    realm.update(&one, open).await;
    // Upstream looks at an import that it refused only when its account changes.
    let imports = json!([import(&one, "service", "service.foo", "")]);
    let mut renewed = sharing(json!([]), imports);
    renewed["name"] = json!("renewed");
    realm.update(&foreign, renewed).await;
    let mut c = connect(&realm, &foreign).await;
    assert!(reaches(&mut c, &mut exporter, "service.foo").await);
    realm.update(&one, protected).await;
    assert!(!reaches(&mut c, &mut exporter, "service.foo").await);
}

async fn several_answers(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let service = |subject: &str, response: &str| {
        let mut export = export("service", subject, false);
        if !response.is_empty() {
            export["response_type"] = json!(response);
        }
        export
    };
    let kinds = [("one", "Singleton"), ("old", ""), ("many", "Stream"), ("parts", "Chunked")];
    let exports: Vec<Value> = kinds.iter().map(|(subject, kind)| service(subject, kind)).collect();
    let one = realm.operator.account(sharing(json!(exports), json!([])));
    realm.push(&one.jwt).await;
    let imports: Vec<Value> =
        kinds.iter().map(|(subject, _)| import(&one, "service", subject, "")).collect();
    let other = realm.operator.account(sharing(json!([]), json!(imports)));
    realm.push(&other.jwt).await;
    let mut exporter = connect(&realm, &one).await;
    let mut importer = connect(&realm, &other).await;
    exporter.send("SUB * 1\r\n").await;
    exporter.flush().await;
    importer.send("SUB a.* 1\r\n").await;
    for (subject, kind) in kinds {
        importer.send(format!("PUB {subject} a.{subject} 0\r\n\r\n")).await;
        let reply = exporter.read_msg().await.reply.unwrap();
        let answer = format!("PUB {reply} 1\r\n");
        exporter.send(format!("{answer}1\r\n{answer}2\r\n")).await;
        exporter.flush().await;
        assert_eq!(importer.read_msg().await.payload, "1");
        if matches!(kind, "Stream" | "Chunked") {
            assert_eq!(importer.read_msg().await.payload, "2");
        }
        importer.flush().await;
    }
}

async fn wildcards_change_places(cx: Cx) {
    let realm = Realm::start(&cx, "").await;
    let exports =
        json!([export("service", "request.*.*", false), export("stream", "events.>", false)]);
    let (one, other) =
        (realm.operator.account(sharing(exports, json!([]))), realm.operator.account(json!({})));
    realm.push(&one.jwt).await;
    let imports = json!([
        import(&one, "service", "request.*.*", "my.$2.$1"),
        import(&one, "stream", "events.*.*", "your.$2.$1"),
    ]);
    realm.update(&other, sharing(json!([]), imports)).await;
    let mut exporter = connect(&realm, &one).await;
    let mut importer = connect(&realm, &other).await;
    exporter.send("SUB request.1.2 1\r\n").await;
    exporter.flush().await;
    assert!(reaches(&mut importer, &mut exporter, "my.2.1").await);
    importer.send("SUB your.> 1\r\n").await;
    importer.flush().await;
    exporter.send("PUB events.a.b 2\r\nhi\r\n").await;
    assert_eq!(importer.read_msg().await.brief(), "your.b.a 1 hi");
}
