//! Users that are known by their certificates.

use rcgen::{CertificateParams, DistinguishedName, DnType, SanType};
use serde_json::json;

use crate::Cx;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};

crate::cases! {
    "test/tls_test.go",
    wire an_address_is_a_user => ["TestTLSClientCertificateHasUserID"],
    wire a_subject_is_a_user => ["TestTLSClientCertificateCNBasedAuth"],
    wire host_names_are_users => ["TestTLSClientCertificateSANsBasedAuth"],
    wire a_uri_is_a_user => ["TestTLSClientSVIDAuth"],
    wire by_this_connection_it_may_not_come => ["TestTLSClientCertificateCheckWithAllowedConnectionTypes"],
    wire a_subject_with_more_than_names => [],
    wire whoever_it_says_it_is => [],
    wire the_log_says_how_it_was_found => [],
    wire a_default_user_still_has_its_password => [],
    wire without_users_any_certificate_will_do => [],
}

/// The authority that everybody trusts.
fn authority(cx: &Cx) -> Authority {
    Authority::new(cx.dir(), "ca")
}

/// A server that takes users from the certificates of this authority.
async fn server(cx: &Cx, authority: &Authority, top: &str, users: &str) -> Server {
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let server = cx
        .server(&format!(
            "{top}
            tls {{
                cert_file: {cert:?}, key_file: {key:?}, ca_file: {:?}
                timeout: 5, verify_and_map: true
            }}
            authorization {{
                default_permissions: {{publish: \"public.>\", subscribe: \"public.>\"}}
                users: [{users}]
            }}",
            authority.ca()
        ))
        .await;
    server.allow_errors("authentication error");
    server
}

/// A certificate with this subject and these alternative names.
fn certificate(
    authority: &Authority,
    file: &str,
    subject: &[(DnType, &str)],
    names: &[SanType],
) -> Identity {
    authority.issue_with(&[file], |params: &mut CertificateParams| {
        params.distinguished_name = DistinguishedName::new();
        subject.iter().for_each(|(kind, value)| {
            params.distinguished_name.push(kind.clone(), *value);
        });
        params.subject_alt_names = names.to_vec();
    })
}

/// A connection with this certificate that has sent CONNECT.
async fn connected(server: &Server, identity: &Identity, options: serde_json::Value) -> Raw {
    let mut c = server.raw_tls(&TlsClient::new().identity(identity)).await;
    c.connect(options).await;
    c
}

/// A connection of this certificate's user, who says no name.
async fn welcome(server: &Server, identity: &Identity) -> Raw {
    let mut c = connected(server, identity, json!({"verbose": false})).await;
    c.flush().await;
    c
}

async fn refused(server: &Server, identity: &Identity) {
    connected(server, identity, json!({})).await.expect_err("Authorization Violation").await;
}

/// What the connection may do: publish and subscribe to `own`, and not to `other`.
async fn confined(c: &mut Raw, own: &str, other: &str) {
    c.send(format!("SUB {own} 1\r\nPUB {own} 1\r\nx\r\n")).await;
    c.expect(&format!("MSG {own} 1 1\r\nx\r\n")).await;
    c.send(format!("SUB {other} 2\r\nPUB {other} 1\r\nx\r\n")).await;
    c.expect_err(&format!("Permissions Violation for Subscription to \"{other}\"")).await;
    c.expect_err(&format!("Permissions Violation for Publish to \"{other}\"")).await;
}

fn email(address: &str) -> SanType {
    SanType::Rfc822Name(address.try_into().unwrap())
}

fn host(name: &str) -> SanType {
    SanType::DnsName(name.try_into().unwrap())
}

fn uri(uri: &str) -> SanType {
    SanType::URI(uri.try_into().unwrap())
}

async fn an_address_is_a_user(cx: Cx) {
    let authority = authority(&cx);
    let users =
        "{user: derek@nats.io, permissions: {publish: foo, subscribe: foo}}, {user: h.nats.io}";
    let server = server(&cx, &authority, "", users).await;
    server.allow_errors(r#"Subscription Violation - Subject "public.foo""#);
    server.allow_errors(r#"Publish Violation - Subject "public.foo""#);
    let subject = [(DnType::CommonName, "somebody")];
    // An address comes before a host name, in whatever order they are written.
    let names = [host("h.nats.io"), email("nobody@nats.io"), email("derek@nats.io")];
    let derek = certificate(&authority, "derek", &subject, &names);
    confined(&mut welcome(&server, &derek).await, "foo", "public.foo").await;
    let other = certificate(&authority, "other", &subject, &[email("Derek@nats.io")]);
    refused(&server, &other).await;
}

async fn a_subject_is_a_user(cx: Cx) {
    crate::exercises!("config_keys", "tls|verify_and_map");
    let authority = authority(&cx);
    let users = "{user: \"CN=example.com,OU=NATS.io\"}
        {user: \"CN=example.com,OU=CNCF\", permissions: {publish: \">\", subscribe: \">\"}}";
    let server = server(&cx, &authority, "", users).await;
    server.allow_errors(r#"Subscription Violation - Subject "foo""#);
    server.allow_errors(r#"Publish Violation - Subject "foo""#);
    let of = |unit| {
        let common = (DnType::CommonName, "example.com");
        certificate(&authority, unit, &[(DnType::OrganizationalUnitName, unit), common], &[])
    };
    confined(&mut welcome(&server, &of("NATS.io")).await, "public.foo", "foo").await;
    let mut admin = welcome(&server, &of("CNCF")).await;
    admin.send("SUB > 1\r\nPUB hello 2\r\nhi\r\n").await;
    admin.expect("MSG hello 1 2\r\nhi\r\n").await;
    refused(&server, &of("Other")).await;
}

async fn host_names_are_users(cx: Cx) {
    let authority = authority(&cx);
    let users = "{user: \"CN=www.nats.io\"}
        {user: app.nats.prod, permissions: {publish: \">\", subscribe: \">\"}}
        {user: app.nats.dev, permissions: {
            publish: [\"public.>\", \"sandbox.>\"], subscribe: [\"public.>\", \"sandbox.>\"]
        }}";
    let server = server(&cx, &authority, "", users).await;
    for line in [
        r#"Subscription Violation - Subject "foo""#,
        r#"Publish Violation - Subject "foo""#,
        r#"Subscription Violation - Subject "sandbox.a""#,
        r#"Publish Violation - Subject "sandbox.a""#,
    ] {
        server.allow_errors(line);
    }
    let with = |file, names: &[SanType]| {
        certificate(&authority, file, &[(DnType::CommonName, "www.nats.io")], names)
    };
    let mut plain = welcome(&server, &with("plain", &[])).await;
    confined(&mut plain, "public.a", "sandbox.a").await;
    let mut dev = welcome(&server, &with("dev", &[host("app.nats.dev")])).await;
    confined(&mut dev, "sandbox.foo", "foo").await;
    let names = [host("*.app.nats.prod"), host("app.nats.prod")];
    let mut prod = welcome(&server, &with("prod", &names)).await;
    prod.send("SUB > 1\r\n").await;
    prod.flush().await;
    dev.send("PUB sandbox.foo 1\r\ny\r\nPUB public.a 1\r\nz\r\n").await;
    prod.expect("MSG sandbox.foo 1 1\r\ny\r\nMSG public.a 1 1\r\nz\r\n").await;
    dev.expect("MSG sandbox.foo 1 1\r\ny\r\n").await;
    plain.expect("MSG public.a 1 1\r\nz\r\n").await;
}

async fn a_uri_is_a_user(cx: Cx) {
    let authority = authority(&cx);
    let users = "{user: \"spiffe://localhost/service/a\"}
        {user: \"spiffe://localhost/service/b\", permissions: {subscribe: {deny: \">\"}}}";
    let server = server(&cx, &authority, "", users).await;
    server.allow_errors(r#"Subscription Violation - Subject "public.ping""#);
    let of = |file, name| {
        certificate(&authority, file, &[(DnType::OrganizationName, "SPIRE")], &[uri(name)])
    };
    let mut a = welcome(&server, &of("a", "spiffe://localhost/service/a")).await;
    a.send("SUB public.ping 1\r\n").await;
    a.flush().await;
    let mut b = welcome(&server, &of("b", "spiffe://localhost/service/b")).await;
    b.send("SUB public.ping 1\r\nPUB public.ping 1\r\nx\r\n").await;
    b.expect_err("Permissions Violation for Subscription to \"public.ping\"").await;
    a.expect("MSG public.ping 1 1\r\nx\r\n").await;
    refused(&server, &of("c", "spiffe://localhost/service/c")).await;
}

async fn by_this_connection_it_may_not_come(cx: Cx) {
    let authority = authority(&cx);
    let users = "{user: derek@nats.io, allowed_connection_types: [\"WEBSOCKET\"]}";
    let server = server(&cx, &authority, "", users).await;
    let subject = [(DnType::CommonName, "somebody")];
    let derek = certificate(&authority, "derek", &subject, &[email("derek@nats.io")]);
    refused(&server, &derek).await;
}

/// With an attribute that has no short name there is no distinguished name to compare: then the
/// text counts, without that attribute and in an order of its own.
async fn a_subject_with_more_than_names(cx: Cx) {
    crate::exercises!("config_keys", "tls|verify_and_map");
    let authority = authority(&cx);
    let subject = "CN=alice,OU=core,O=nats,L=SF,ST=CA,C=US";
    let server = server(&cx, &authority, "", &format!("{{user: {subject:?}}}")).await;
    let address = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    let alice = [
        (DnType::OrganizationName, "nats"),
        (address, "alice+x@nats.io"),
        (DnType::CountryName, "US"),
        (DnType::LocalityName, "SF"),
        (DnType::StateOrProvinceName, "CA"),
        (DnType::CommonName, "alice"),
        (DnType::OrganizationalUnitName, "core"),
    ];
    let _alice = welcome(&server, &certificate(&authority, "alice", &alice, &[])).await;
    let connz = server.connz("auth=true").await;
    let connection = &connz["connections"][0];
    assert_eq!(connection["authorized_user"], subject);
    let shown = format!("{subject},1.2.840.113549.1.9.1=alice\\+x@nats.io");
    assert_eq!(connection["tls_peer_certs"][0]["subject"], shown);
}

async fn whoever_it_says_it_is(cx: Cx) {
    crate::exercises!("config_keys", "tls|verify_and_map");
    let authority = authority(&cx);
    let server = server(&cx, &authority, "", "{user: \"CN=alice\", password: pw}").await;
    server.allow_errors(r#"Publish Violation - Subject "secret""#);
    let alice = certificate(&authority, "alice", &[(DnType::CommonName, "alice")], &[]);
    // The user is the certificate's, also where something else is wrong.
    let claim = json!({"verbose": false, "user": "bob", "pass": "no"});
    connected(&server, &alice, claim).await.expect_err("Authorization Violation").await;
    server.log_line("authentication error - User \"CN=alice\"").await;
    let claim = json!({"verbose": false, "user": "carl", "pass": "pw"});
    let mut c = connected(&server, &alice, claim).await;
    c.send("PUB secret 0\r\n\r\n").await;
    c.expect_err("Permissions Violation for Publish to \"secret\"").await;
    assert_eq!(server.connz("auth=1").await["connections"][0]["authorized_user"], "CN=alice");
    let violation = server.log_line("Publish Violation").await;
    assert!(violation.contains("\"$G/user:CN=alice\""), "{violation}");
    for name in ["bob", "carl"] {
        let warning =
            format!("[WRN] User {name:?} found in connect proto, but user required from cert");
        assert!(server.log().contains(&warning), "{}", server.log());
    }
}

async fn the_log_says_how_it_was_found(cx: Cx) {
    crate::exercises!("config_keys", "tls|verify_and_map");
    let authority = authority(&cx);
    let users = "{user: a@nats.io}, {user: h.nats.io}, {user: \"uri:x\"}, {user: \"CN=a,O=o\"}
        {user: \"CN=b,O=o,DC=nats\"}, {user: \"CN=c\"}";
    let server = server(&cx, &authority, "debug: true", users).await;
    let component = || DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 25]);
    let unknown = || (DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 1]), "uid");
    let common = |name| (DnType::CommonName, name);
    let organization = || (DnType::OrganizationName, "o");
    let no_match = "DistinguishedNameMatch could not be used for auth";
    let cases = [
        (
            vec![common("x")],
            vec![email("a@nats.io")],
            vec!["Using email found in cert for auth [\"a@nats.io\"]"],
        ),
        (
            vec![common("x")],
            vec![host("h.nats.io")],
            vec!["Using SAN found in cert for auth [\"h.nats.io\"]"],
        ),
        (
            vec![common("x")],
            vec![uri("uri:x")],
            vec!["Using URI found in cert for auth [\"uri:x\"]"],
        ),
        (
            vec![common("a"), organization()],
            vec![],
            vec!["Using DistinguishedNameMatch for auth [\"CN=a,O=o\"]"],
        ),
        (
            vec![unknown(), (component(), "nats"), organization(), common("b")],
            vec![],
            vec!["Using RDNSequence for auth [\"CN=b,O=o,DC=nats\"]"],
        ),
        (
            vec![unknown(), (component(), "other"), common("c")],
            vec![],
            vec![
                "RDNSequence could not be used for auth [\"CN=c,DC=other\"]",
                "Using certificate subject for auth [\"CN=c\"]",
            ],
        ),
        (vec![common("z")], vec![], vec![no_match, "User in cert [\"CN=z\"], not found"]),
        (vec![], vec![], vec!["User required in cert, none found"]),
    ];
    for (subject, names, lines) in cases {
        let from = server.log().len();
        let identity = certificate(&authority, "client", &subject, &names);
        let mut c = connected(&server, &identity, json!({"verbose": true})).await;
        c.expect_re("OK|-ERR").await;
        for line in lines {
            server.log_line_from(from, line).await;
        }
    }
}

async fn a_default_user_still_has_its_password(cx: Cx) {
    crate::exercises!("config_keys", "top|no_auth_user");
    let authority = authority(&cx);
    let users = "{user: \"CN=alice\", password: pw}";
    let server = server(&cx, &authority, "no_auth_user: \"CN=alice\"", users).await;
    let alice = certificate(&authority, "alice", &[(DnType::CommonName, "alice")], &[]);
    refused(&server, &alice).await;
    let mut c = connected(&server, &alice, json!({"verbose": false, "pass": "pw"})).await;
    c.flush().await;
}

async fn without_users_any_certificate_will_do(cx: Cx) {
    crate::exercises!("config_keys", "tls|verify_and_map");
    let authority = authority(&cx);
    let server = server(&cx, &authority, "", "").await;
    let mut c = welcome(&server, &certificate(&authority, "any", &[], &[])).await;
    assert_eq!(c.last_info().get("auth_required"), None);
    c.send("SUB any 1\r\nPUB any 1\r\nx\r\n").await;
    c.expect("MSG any 1 1\r\nx\r\n").await;
}
