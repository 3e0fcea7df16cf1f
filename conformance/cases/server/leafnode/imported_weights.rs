//! A queue group whose members get a leaf node's messages through imports, in two clusters.

use crate::Cx;
use crate::cases::leafs::{joined, node, url};
use crate::cases::sites::{settle, start};
use crate::cases::traffic::{barrier, log_in, received};
use crate::kit::{PATIENCE, Raw, eventually};

crate::cases! {
    "server/leafnode_test.go",
    cluster each_cluster_gets_its_share => ["TestLeafNodeWithWeightedDQRequestsToSuperClusterWithStreamImportAccounts"],
}

const ACCOUNTS: &str = "
    W {
        users: [{user: w, password: w}], exports: [{stream: done}]
        imports: [{stream: {account: A, subject: 'job.*'}}, {stream: {account: B, subject: 'job.*'}}]
    }
    A { users: [{user: a, password: a}], exports: [{stream: 'job.*'}], imports: [{stream: {account: W, subject: done}}] }
    B { users: [{user: b, password: b}], exports: [{stream: 'job.*'}], imports: [{stream: {account: W, subject: done}}] }";

/// Publishes 1,000 messages, which must all arrive; returns how many the first client got.
async fn first_share(from: &mut Raw, subject: &str, members: &mut [Raw]) -> usize {
    from.send(format!("PUB {subject} 0\r\n\r\n").repeat(1_000)).await;
    let mut shares = vec![0; members.len()];
    eventually(PATIENCE, async || {
        for (share, member) in shares.iter_mut().zip(members.iter_mut()) {
            *share += received(member).await.len();
        }
        shares.iter().sum::<usize>() >= 1_000
    })
    .await;
    for member in members {
        assert!(barrier(from, member).await.is_empty(), "more than {shares:?}");
    }
    assert_eq!(shares.iter().sum::<usize>(), 1_000);
    shares[0]
}

async fn each_cluster_gets_its_share(cx: Cx) {
    let [a1, a2, b1] = start([&cx; 3], ACCOUNTS, &["a", "b", "w"]).await;
    let remotes = format!(
        "{{url: '{}'}}, {{url: '{}'}}, {{url: '{}', deny_export: ['job.*', done], deny_import: done}}",
        url(&a1, "a:a@").await,
        url(&b1, "b:b@").await,
        url(&b1, "w:w@").await
    );
    let edge = node(&cx, &remotes, "").await;
    joined(&edge, 3).await;
    let mut outside = [log_in(edge.addr(), "").await];
    let mut exporters = [log_in(a2.addr(), "a").await, log_in(b1.addr(), "b").await];
    let mut members = [log_in(a2.addr(), "w").await, log_in(b1.addr(), "w").await];
    for (round, weights) in [[1, 1], [1, 9], [20, 5]].into_iter().enumerate() {
        for ((member, exporter), weight) in members.iter_mut().zip(&mut exporters).zip(weights) {
            for sid in 0..weight {
                member.send(format!("SUB job.{round} q {round}-{sid}\r\n")).await;
            }
            received(member).await;
            barrier(&mut outside[0], exporter).await;
        }
        let share = first_share(&mut outside[0], &format!("job.{round}"), &mut members).await;
        let fair = 1_000 * weights[0] / (weights[0] + weights[1]);
        assert!(share.abs_diff(fair) < 100, "{weights:?}: {share}");
    }
    // Answers come once, although two accounts import them.
    outside[0].send("SUB done q 1\r\n").await;
    for exporter in &mut exporters {
        barrier(exporter, &mut outside[0]).await;
    }
    settle(&[&a1, &a2, &b1], "w").await;
    first_share(&mut members[0], "done", &mut outside).await;
}
