//! Tests of upstream's own code that no request, file or restart reaches.

crate::cases! {
    "server/jetstream_cluster_1_test.go",
    not_applicable "TestJetStreamClusterStreamPerf" => "skipped by upstream; prints how fast messages are stored, and asserts nothing",
    not_applicable "TestJetStreamClusterConsumerPerf" => "skipped by upstream; prints how fast messages are delivered, and asserts nothing",
    not_applicable "TestJetStreamClusterRestartAndRemoveAdvisories" => "skipped by upstream as unreliable; TestJetStreamClusterNoRestartAdvisories has its assertions",
    not_applicable "TestJetStreamClusterRemoveServer" => "skipped by upstream; TestJetStreamClusterPeerRemovalAndStreamReassignment has its assertions",
    not_applicable "TestJetStreamClusterConsumerHealthCheckStreamMissingNoLockLeak" => "calls an unexported function on an empty Go struct, and checks that it unlocks the struct's mutex",
    not_applicable "TestJetStreamClusterStreamMonitorShutdownWithoutRaftNode" => "sets a field of a running Go struct to nil; no operation of a server does so",
    not_applicable "TestJetStreamClusterConsumerMonitorShutdownWithoutRaftNode" => "sets a field of a running Go struct to nil; no operation of a server does so",
}
