//! Names instead of addresses in the configuration.

use crate::Cx;
use crate::kit::ContainerLaunch;

crate::cases! {
    "",
    wire its_own_host_name => [],
    wire whatever_the_system_looks_names_up_with => [],
    wire a_name_that_nobody_knows => [],
    wire a_name_and_nobody_to_ask => [],
}

async fn its_own_host_name(cx: Cx) {
    crate::exercises!("config_keys", "top|listen", "top|host");
    let network = cx.network().await;
    for config in ["host: queue-7", "listen: \"queue-7:4222\""] {
        let server = cx.container().config(config).network(&network);
        let server = server.options(&["--hostname=queue-7"]).start().await;
        server.log_line("Listening for client connections on queue-7:4222").await;
        let mut client = server.raw().await;
        client.flush().await;
        assert_eq!(client.last_info()["host"], "queue-7");
    }
}

/// The engine's name server knows the container by its name, the hosts file does not. A system may say
/// in `nsswitch.conf` that other modules are asked before it; there are none for this server.
async fn whatever_the_system_looks_names_up_with(cx: Cx) {
    crate::exercises!("config_keys", "top|host");
    let network = cx.network().await;
    let name = format!("orders-{}", std::process::id());
    let modules = "hosts: files myhostname [UNAVAIL=return] dns\n";
    let modules = cx.file("nsswitch.conf", modules);
    let server = cx.container().config(&format!("host: {name}")).network(&network);
    let server = server.options(&["--name", &name]).mount(&modules, "/etc/nsswitch.conf");
    let server = server.start().await;
    server.log_line(&format!("Listening for client connections on {name}:4222")).await;
    server.raw().await.flush().await;
}

async fn a_name_that_nobody_knows(cx: Cx) {
    crate::exercises!("log_lines", "FTL|Error listening on port: %s, %q");
    // By the engine's own network, which has the name servers of this machine.
    let reason = refused(cx.container()).await;
    assert!(reason.ends_with("no such host\""), "{reason}");
}

async fn a_name_and_nobody_to_ask(cx: Cx) {
    crate::exercises!("log_lines", "FTL|Error listening on port: %s, %q");
    let reason = refused(cx.container().options(&["--network=none"])).await;
    assert!(!reason.contains("no such host"), "{reason}");
}

/// Why a server does not start that is to listen on a name which does not exist.
async fn refused(container: ContainerLaunch) -> String {
    let exit = container.args(&["--addr", "nobody.invalid"]).run().await;
    assert_eq!(exit.code, Some(1));
    let last = exit.stderr.lines().last().unwrap_or_default();
    let text = "[FTL] Error listening on port: nobody.invalid:4222, \
                \"listen tcp: lookup nobody.invalid";
    let (_, reason) = last.split_once(text).unwrap_or_else(|| panic!("{}", exit.stderr));
    reason.to_owned()
}
