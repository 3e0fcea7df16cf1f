//! What the configuration shows. Each difference has a row in `docs/deviations.md`.

use super::{Findings, Weight};
use crate::base::Env;
use crate::base::sorted::SortedSet;
use crate::config::options::Options;
use crate::server::check::check;
use crate::tls::{self, TlsOptions};

pub(super) const MEND_IT: &str =
    "Mend that, and check again. Paths and variables are those of this shell.";
pub(super) const ONLY_A_WARNING: &str = "The server starts with this warning.";

pub(super) fn examine(env: &Env, options: &Options, findings: &mut Findings) {
    match check(env, options.clone()) {
        Ok(cautions) => cautions.into_iter().for_each(|it| findings.differs(it, ONLY_A_WARNING)),
        Err(e) => findings.stop(format!("this server would not start: {e}"), MEND_IT),
    }
    certificates(options, findings);
    permissions(options, findings);
}

fn certificates(options: &Options, findings: &mut Findings) {
    let Options { cluster, gateway, leafnode, websocket, mqtt, .. } = options;
    let own = [&options.tls, &websocket.tls, &mqtt.tls, &cluster.tls, &gateway.tls, &leafnode.tls];
    let remote = gateway.gateways.iter().map(|it| &it.tls);
    let remote = remote.chain(leafnode.remotes.iter().map(|it| &it.tls));
    let blocks: Vec<&TlsOptions> = own.into_iter().chain(remote).flatten().collect();
    for warning in SortedSet::from_iter(blocks.iter().flat_map(|block| tls::warnings(block))) {
        findings.differs(warning, "Make sure that every peer has another one.");
    }
    if websocket.tls.as_ref().is_some_and(|tls| !tls.pinned_certs.is_empty()) {
        findings.differs(
            "pinned_certs of websocket is checked",
            "Make sure that it lists the key of every WebSocket client.",
        );
    }
    if options.ocsp.is_some() && (cluster.tls.is_some() || gateway.tls.is_some()) {
        findings.differs(
            "the OCSP status of routes and gateways comes from their responder, not their staple",
            "Make sure that this machine reaches the responders of its peers.",
        );
    }
}

fn permissions(options: &Options, findings: &mut Findings) {
    let users = options.users.iter().chain(&options.leafnode.users);
    let users = users.map(|user| (&user.username, &user.permissions));
    let users = users.chain(options.nkeys.iter().map(|user| (&user.nkey, &user.permissions)));
    let mut names = Vec::from_iter(
        users.filter(|(_, permissions)| permissions.is_some()).map(|(name, _)| format!("{name:?}")),
    );
    if options.operator.is_on() || options.auth_callout.is_some() {
        names.insert(0, "users with permissions in their JWT".to_owned());
    }
    findings.about(
        Weight::Differs,
        "permissions also hold for reply subjects and for JetStream's targets",
        &names,
        "Start with permission_guards: warn, and remove it once the log has no such warning.",
    );
    if options.auth_callout.is_some() {
        findings.differs(
            "the limits in the auth callout's JWTs hold: subscriptions, payload, connection types",
            "Make sure that the service signs only limits that it means.",
        );
    }
}
