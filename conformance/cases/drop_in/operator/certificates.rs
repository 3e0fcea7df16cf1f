//! Certificates as people make them, where this server is the one that connects.

use crate::Cx;
use crate::cases::leafs::{hub, joined, node, url};
use crate::kit::tls::{Authority, Identity};
use crate::kit::{PATIENCE, eventually};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, NameConstraints,
};
use std::path::Path;

crate::cases! {
    "",
    cluster one_self_signed_certificate_for_everything => [],
    cluster a_hub_is_verified_by_the_rules_of_go => [],
    cluster an_authority_is_held_to_its_names => [],
}

fn authority(names: &[&str]) -> CertificateParams {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

async fn one_self_signed_certificate_for_everything(cx: Cx) {
    crate::exercises!("config_keys", "tls|ca_file");
    let key = KeyPair::generate().unwrap();
    let cert = cx.file("cert.pem", &authority(&["127.0.0.1"]).self_signed(&key).unwrap().pem());
    let key = cx.file("key.pem", &key.serialize_pem());
    let tls = format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {cert:?} }}");
    let block = |kind: &str, name: &str, more: &str| {
        format!("{kind} {{ name: {name}, listen: '127.0.0.1:-1', {tls}\n{more} }}\n")
    };
    let leafs = format!("leafnodes {{ listen: '127.0.0.1:-1', {tls} }}\n");
    let first = cx.server(&(block("cluster", "A", "") + &leafs)).await;
    let routes = format!("routes: ['nats://127.0.0.1:{}']", first.port_of("cluster"));
    let second = cx.server(&block("cluster", "A", &routes)).await;
    let _leaf = node(&cx, &format!("{{ url: '{}', {tls} }}", url(&first, "").await), "").await;
    eventually(PATIENCE, async || first.varz().await["remotes"] == 1).await;
    joined(&first, 1).await;

    let east = cx.server(&block("gateway", "E", "")).await;
    let port = east.varz().await["gateway"]["port"].clone();
    let remote = format!("gateways: [{{ name: E, url: 'nats://127.0.0.1:{port}' }}]");
    let west = cx.server(&block("gateway", "W", &remote)).await;
    for server in [&first, &second, &east, &west] {
        server.allow_lost_peers();
    }
    for (server, other) in [(&east, "W"), (&west, "E")] {
        let is_linked =
            async || server.json("/gatewayz").await["outbound_gateways"][other].is_object();
        eventually(PATIENCE, is_linked).await;
    }
}

/// Has a leaf node that trusts `ca` call a hub with this certificate. It must join, or log `refusal`.
async fn call(cx: &Cx, Identity { cert, key }: &Identity, ca: &Path, refusal: Option<&str>) {
    let hub = hub(cx, &format!("tls {{ cert_file: {cert:?}, key_file: {key:?} }}"), "").await;
    let url = url(&hub, "").await.replace("127.0.0.1", "localhost");
    let node = node(cx, &format!("{{ url: '{url}', tls {{ ca_file: {ca:?} }} }}"), "").await;
    match refusal {
        None => joined(&hub, 1).await,
        Some(refusal) => {
            for server in [&hub, &node] {
                server.allow_errors("TLS leafnode handshake error");
            }
            node.log_line(refusal).await;
        }
    }
}

async fn a_hub_is_verified_by_the_rules_of_go(cx: Cx) {
    crate::exercises!("config_keys", "tls|ca_file");
    let trusted = Authority::new(cx.dir(), "ca");
    let check = async |refusal: Option<&str>, adjust: fn(&mut CertificateParams)| {
        call(&cx, &trusted.issue_with(&["LocalHost"], adjust), &trusted.ca(), refusal).await;
    };
    check(None, |cert| cert.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]).await;
    check(None, |cert| {
        let any_policy = vec![0x30, 8, 0x30, 6, 6, 4, 0x55, 0x1d, 0x20, 0];
        let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], any_policy);
        policies.set_criticality(true);
        cert.custom_extensions.push(policies);
    })
    .await;
    check(Some("unhandled critical extension"), |cert| {
        let mut unknown = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        unknown.set_criticality(true);
        cert.custom_extensions.push(unknown);
    })
    .await;
    check(Some("incompatible key usage"), |cert| {
        cert.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    })
    .await;
    check(Some("has expired"), |cert| cert.not_after = rcgen::date_time_ymd(2020, 1, 1)).await;
    let other = trusted.issue(&["other", "*.localhost"]);
    let refusal = "certificate is valid for other, *.localhost, not localhost";
    call(&cx, &other, &trusted.ca(), Some(refusal)).await;
    let forged = Authority::new(&cx.dir().join("forged"), "ca").issue(&["localhost"]);
    call(&cx, &forged, &trusted.ca(), Some("signed by unknown authority")).await;
}

async fn an_authority_is_held_to_its_names(cx: Cx) {
    crate::exercises!("config_keys", "tls|ca_file");
    let refused = Some("not authorized to sign for this name");
    for (permitted, excluded, refusal) in [
        ("localhost", "host", None),
        ("host", "other", refused),
        ("localhost", "localhost", refused),
    ] {
        let mut root = authority(&[]);
        root.distinguished_name.push(DnType::CommonName, "root");
        root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        root.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName(permitted.to_owned())],
            excluded_subtrees: vec![GeneralSubtree::DnsName(excluded.to_owned())],
        });
        let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let cert = authority(&["localhost"]).signed_by(&key, &root).unwrap();
        let (cert, key) = (cx.file("c.pem", &cert.pem()), cx.file("k.pem", &key.serialize_pem()));
        call(&cx, &Identity { cert, key }, &cx.file("root.pem", &root.pem()), refusal).await;
    }
}
