//! Cases of upstream's `test/` folder.

mod accounts_cycles;
mod auth;
mod client_auth;
mod cluster;
mod cluster_tls;
mod fanout;
mod gateway;
mod gosrv;
mod leafnode;
mod log;
mod maxpayload;
mod monitor;
mod new_routes;
mod norace;
mod ocsp;
mod ocsp_peer;
mod ocsp_servers;
mod operator;
mod opts;
mod pedantic;
mod pid;
mod ping;
mod port;
mod ports;
mod proto;
mod route_discovery;
mod routes;
mod service_latency;
mod service_latency_servers;
mod services;
mod system_services;
#[expect(clippy::module_inception, reason = "named after the Go file")]
mod test;
mod tls;
mod tls_clients;
mod tls_names;
mod tls_servers;
mod user_authorization;
mod verbose;

crate::collect! {
    accounts_cycles,
    auth,
    client_auth,
    cluster,
    cluster_tls,
    fanout,
    gateway,
    gosrv,
    leafnode,
    log,
    maxpayload,
    monitor,
    new_routes,
    norace,
    ocsp,
    ocsp_peer,
    ocsp_servers,
    operator,
    opts,
    pedantic,
    pid,
    ping,
    port,
    ports,
    proto,
    route_discovery,
    routes,
    service_latency,
    service_latency_servers,
    services,
    system_services,
    test,
    tls,
    tls_clients,
    tls_names,
    tls_servers,
    user_authorization,
    verbose,
}
