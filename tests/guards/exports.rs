//! An export gives away only the subjects that a subscription to it would get.

use crate::kit::Server;

#[test]
fn a_token_that_begins_with_a_star_is_no_wildcard() {
    let config = |imported: &str| {
        format!(
            "accounts {{
                A {{ imports: [{{stream: {{account: B, subject: '{imported}'}}}}] }}
                B {{ exports: [{{stream: 'events.*_public'}}] }}
            }}"
        )
    };
    let check = |imported: &str| {
        let server = Server::stopped("n1", &config(imported));
        let mut command = std::process::Command::new(Server::binary());
        command.arg("-t").arg("-c").arg(server.path("server.conf")).output().unwrap()
    };
    assert!(check("events.*_public").status.success());
    let refusal = String::from_utf8(check("events.secret").stderr).unwrap();
    assert!(refusal.contains("stream import not authorized"), "{refusal}");
}
