//! Reload rules for the `leafnodes` block: TLS, compression, rate limits and the set of remotes may
//! change.

use super::{Compared, ReloadError, Show, noted, same_set};
use crate::auth::users::User;
use crate::config::leafnode::{LeafNodeOptions, RemoteLeaf};

/// Returns an error for the first of these fields that changed, under upstream's name for it.
macro_rules! unchanged {
    ($old:ident, $new:ident: $($field:ident $name:literal),* $(,)?) => {$(
        if $old.$field != $new.$field {
            let (old, new) = ($old.$field.show(), $new.$field.show());
            return Err(format!("field {:?}: old={old}, new={new}", $name));
        }
    )*};
}

pub(super) fn compare(old: &LeafNodeOptions, new: &LeafNodeOptions) -> Compared {
    let refused =
        |why| ReloadError::Invalid(format!("config reload not supported for LeafNode: {why}"));
    check_block(old, new).map_err(refused)?;
    let mut lines = Vec::new();
    for was in &old.remotes {
        let name = was.describe(true);
        let Some(is) = new.remotes.iter().find(|remote| remote.is_same(was)) else {
            lines.push(format!("Reloaded: LeafNode Remote {name} removed"));
            continue;
        };
        check_remote(was, is).map_err(|why| refused(format!("remote {name}: {why}")))?;
        let line = format!("LeafNode Remote {name} Disabled value is: {}", is.disabled);
        lines.extend(noted(was.disabled != is.disabled, &line));
    }
    Ok(lines)
}

fn check_block(old: &LeafNodeOptions, new: &LeafNodeOptions) -> Result<(), String> {
    // Their rate limits may change.
    let rest = |users: &[User]| -> Vec<User> {
        users.iter().map(|user| User { publish_rate: None, ..user.clone() }).collect()
    };
    if !same_set(&rest(&old.users), &rest(&new.users), |user| &user.username) {
        return Err("field \"Users\"".to_owned());
    }
    // A random port (-1) keeps the port that is already bound.
    if new.port != -1 || old.port == 0 {
        unchanged!(old, new: port "Port");
    }
    unchanged! { old, new:
        host "Host", username "Username", password "Password", proxy_required "ProxyRequired",
        nkey "Nkey", account "Account", auth_timeout "AuthTimeout", tls_timeout "TLSTimeout",
        advertise "Advertise", no_advertise "NoAdvertise", reconnect_interval "ReconnectInterval",
        write_deadline "WriteDeadline", write_timeout "WriteTimeout", min_version "MinVersion",
        isolate_leafnode_interest "IsolateLeafnodeInterest", dial_timeout "DialTimeout",
    }
    match old.tls.is_some() == new.tls.is_some() {
        true => Ok(()),
        false => Err("field \"TLSConfig\"".to_owned()),
    }
}

fn check_remote(old: &RemoteLeaf, new: &RemoteLeaf) -> Result<(), String> {
    unchanged! { old, new:
        no_randomize "NoRandomize", hub "Hub", deny_imports "DenyImports",
        deny_exports "DenyExports", first_info_timeout "FirstInfoTimeout",
        dial_timeout "DialTimeout", websocket_compression "Websocket",
        websocket_no_masking "Websocket", jetstream_cluster_migrate "JetStreamClusterMigrate",
        jetstream_cluster_migrate_delay "JetStreamClusterMigrateDelay",
        local_isolation "LocalIsolation", request_isolation "RequestIsolation",
        ignore_discovered_servers "IgnoreDiscoveredServers",
    }
    let mut proxy = old.proxy.clone();
    proxy.tls.clone_from(&new.proxy.tls);
    match proxy == new.proxy {
        true => Ok(()),
        false => Err("field \"Proxy\": only the proxy TLS configuration can be changed".to_owned()),
    }
}
