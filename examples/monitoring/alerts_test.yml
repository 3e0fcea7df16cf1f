# Each test has series that must raise an alert, and similar ones that must not.
rule_files: [alerts.yml]
tests:
  - name: a server that was seen and is gone, but no other target
    interval: 1m
    input_series:
      - { series: 'up{instance="bad"}', values: 1 0x30 }
      - { series: 'up{instance="good"}', values: 1x30 }
      - { series: 'up{instance="other"}', values: 0x30 }
      - { series: 'nats_server_info{instance="bad"}', values: 1 stale }
      - { series: 'nats_server_info{instance="good"}', values: 1x30 }
      - { series: 'up{instance="rolled back"}', values: 1 0x30 }
      - { series: 'nats_server_info{instance="rolled back",server_name="n3"}', values: 1 stale }
      - { series: 'nats_route_subscriptions{instance="good",peer="n3"}', values: 9x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsServerDown",instance="bad"}', value: 1 }
  - name: a certificate with a week left
    interval: 1m
    input_series:
      - { series: 'nats_server_certificate_expiry_time_seconds{instance="bad"}', values: 604800x30 }
      - { series: 'nats_server_certificate_expiry_time_seconds{instance="bad",listener="mqtt"}', values: 604800x30 }
      - { series: 'nats_server_certificate_expiry_time_seconds{instance="same"}', values: 604800x30 }
      - { series: 'nats_server_certificate_expiry_time_seconds{instance="good"}', values: 6048000x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsCertificateExpires",expiry="604800"}', value: 1 }
  - name: TLS files that cannot be used
    interval: 1m
    input_series:
      - { series: 'nats_server_certificate_renewal_failing{instance="bad"}', values: 1x30 }
      - { series: 'nats_server_certificate_renewal_failing{instance="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsCertificateNotRenewed",instance="bad"}', value: 1 }
  - name: a provider that fails
    interval: 1m
    input_series:
      - { series: 'nats_server_token_issuer_failing{instance="bad"}', values: 1x30 }
      - { series: 'nats_server_token_issuer_failing{instance="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsTokenIssuerFailing",instance="bad"}', value: 1 }
  - name: connections near a limit, but not without one
    interval: 1m
    input_series:
      - { series: 'nats_server_connections{instance="bad"}', values: 95x30 }
      - { series: 'nats_server_connections{instance="good"}', values: 95x30 }
      - { series: 'nats_server_max_connections{instance="bad"}', values: 100x30 }
      - { series: 'nats_server_max_connections{instance="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConnectionsNearLimit",instance="bad"}', value: 1 }
  - name: a new slow consumer, but not an old one
    interval: 1m
    input_series:
      - { series: 'nats_server_slow_consumers_total{instance="bad"}', values: 0x15 1x15 }
      - { series: 'nats_server_slow_consumers_total{instance="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsSlowConsumers",instance="bad"}', value: 1 }
  - name: a lost route, but not one that came back
    interval: 1m
    input_series:
      - { series: 'nats_route_peers{instance="bad"}', values: 2 1x30 }
      - { series: 'nats_route_peers{instance="good"}', values: 2 1 2x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsRouteMissing",instance="bad"}', value: 1 }
  - name: a gateway
    interval: 1m
    input_series:
      - { series: 'nats_gateway_connected{gateway="bad"}', values: 0x30 }
      - { series: 'nats_gateway_connected{gateway="good"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsGatewayDown",gateway="bad"}', value: 1 }
  - name: a leaf node
    interval: 1m
    input_series:
      - { series: 'nats_leafnode_remotes{instance="bad"}', values: 2x30 }
      - { series: 'nats_leafnode_remotes{instance="good"}', values: 2x30 }
      - { series: 'nats_leafnode_connected_remotes{instance="bad"}', values: 1x30 }
      - { series: 'nats_leafnode_connected_remotes{instance="good"}', values: 2x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsLeafNodeDisconnected",instance="bad"}', value: 1 }
  - name: JetStream that stopped, but not where it never ran
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_enabled{instance="bad"}', values: 1 0x30 }
      - { series: 'nats_jetstream_enabled{instance="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsJetStreamStopped",instance="bad"}', value: 1 }
  - name: the storage of all accounts together
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_storage_bytes{instance="bad",account="A"}', values: 50x30 }
      - { series: 'nats_jetstream_storage_bytes{instance="bad",account="B"}', values: 45x30 }
      - { series: 'nats_jetstream_storage_bytes{instance="good",account="A"}', values: 50x30 }
      - { series: 'nats_jetstream_max_storage_bytes{instance="bad"}', values: 100x30 }
      - { series: 'nats_jetstream_max_storage_bytes{instance="good"}', values: 100x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsStorageNearLimit",instance="bad"}', value: 1 }
  - name: the memory of all accounts together
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_memory_bytes{instance="bad",account="A"}', values: 50x30 }
      - { series: 'nats_jetstream_memory_bytes{instance="bad",account="B"}', values: 45x30 }
      - { series: 'nats_jetstream_memory_bytes{instance="good",account="A"}', values: 50x30 }
      - { series: 'nats_jetstream_max_memory_bytes{instance="bad"}', values: 100x30 }
      - { series: 'nats_jetstream_max_memory_bytes{instance="good"}', values: 100x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsMemoryNearLimit",instance="bad"}', value: 1 }
  - name: the overhead of all kinds together
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_account_overhead_bytes{account="bad",kind="a"}', values: 50x30 }
      - { series: 'nats_jetstream_account_overhead_bytes{account="bad",kind="b"}', values: 35x30 }
      - { series: 'nats_jetstream_account_overhead_bytes{account="good",kind="a"}', values: 50x30 }
      - { series: 'nats_jetstream_account_overhead_limit_bytes{account="bad"}', values: 100x30 }
      - { series: 'nats_jetstream_account_overhead_limit_bytes{account="good"}', values: 100x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsAccountOverheadNearLimit",account="bad"}', value: 1 }
  - name: full streams, but not one that discards old messages
    interval: 1m
    input_series:
      - { series: 'nats_stream_bytes{stream="bad"}', values: 95x30 }
      - { series: 'nats_stream_bytes{stream="good"}', values: 100x30 }
      - { series: 'nats_stream_max_bytes{stream="bad"}', values: 100x30 }
      - { series: 'nats_stream_max_bytes{stream="good"}', values: 100x30 }
      - { series: 'nats_stream_discards_new{stream="bad"}', values: 1x30 }
      - { series: 'nats_stream_discards_new{stream="good"}', values: 0x30 }
      - { series: 'nats_stream_messages{stream="many"}', values: 10x30 }
      - { series: 'nats_stream_max_messages{stream="many"}', values: 10x30 }
      - { series: 'nats_stream_discards_new{stream="many"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsStreamNearLimit",stream="bad"}', value: 1 }
          - { labels: '{alertname="NatsStreamNearLimit",stream="many"}', value: 1 }
  - name: a full disk
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_disk_full{instance="bad"}', values: 1x30 }
      - { series: 'nats_jetstream_disk_full{instance="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsDiskFull",instance="bad"}', value: 1 }
  - name: a refusal, but no old one, no condition, and none that has its own alert
    interval: 1m
    input_series:
      - { series: 'nats_stream_last_refusal_time_seconds{stream="bad",cause="stream_limit"}', values: _x18 1080x12 }
      - { series: 'nats_stream_last_refusal_time_seconds{stream="old",cause="too_large"}', values: 60x30 }
      - { series: 'nats_stream_last_refusal_time_seconds{stream="kv",cause="condition"}', values: 0+60x30 }
      - { series: 'nats_stream_last_refusal_time_seconds{instance="full",stream="s",cause="disk_full"}', values: 0+60x30 }
      - { series: 'nats_jetstream_disk_full{instance="full"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsMessagesRefused",stream="bad",cause="stream_limit"}', value: 1 }
          - { labels: '{alertname="NatsDiskFull",instance="full"}', value: 1 }
  - name: refused messages of MQTT
    interval: 1m
    input_series:
      - { series: 'nats_mqtt_refused_messages_total{instance="bad"}', values: 0x15 1x15 }
      - { series: 'nats_mqtt_refused_messages_total{instance="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsMqttMessagesRefused",instance="bad"}', value: 1 }
  - name: a replica that stays damaged, and one that has differed
    interval: 1m
    input_series:
      - { series: 'nats_stream_damaged{stream="bad"}', values: 1x30 }
      - { series: 'nats_stream_damaged{stream="good"}', values: 0x17 1x12 }
      - { series: 'nats_stream_mismatches_total{stream="bad"}', values: 0x15 1x15 }
      - { series: 'nats_stream_mismatches_total{stream="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsReplicaDamaged",stream="bad"}', value: 1 }
          - { labels: '{alertname="NatsReplicaDiffered",stream="bad"}', value: 1 }
  - name: backups that fail and fall behind, but not hourly ones
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_backup_failing{instance="bad",cause="target"}', values: 1x30 }
      - { series: 'nats_jetstream_backup_interval_seconds{instance="bad"}', values: 60x30 }
      - { series: 'nats_stream_backup_age_seconds{instance="bad",stream="a"}', values: 0+60x30 }
      - { series: 'nats_stream_backup_age_seconds{instance="bad",stream="b"}', values: 0+60x30 }
      - { series: 'nats_jetstream_backup_interval_seconds{instance="good"}', values: 3600x30 }
      - { series: 'nats_stream_backup_age_seconds{instance="good",stream="c"}', values: 0+60x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsBackupFailing",instance="bad",cause="target"}', value: 1 }
          - { labels: '{alertname="NatsBackupsOld",instance="bad"}', value: 1 }
  - name: a write error
    interval: 1m
    input_series:
      - { series: 'nats_stream_write_failed{stream="bad"}', values: 1x30 }
      - { series: 'nats_stream_write_failed{stream="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsStreamWriteFailed",stream="bad"}', value: 1 }
  - name: losses
    interval: 1m
    input_series:
      - { series: 'nats_stream_lost_messages{stream="bad"}', values: 5x1500 }
      - { series: 'nats_stream_lost_messages{stream="good"}', values: 0x1500 }
      - { series: 'nats_stream_lost_consumers{stream="bad"}', values: 1x30 }
      - { series: 'nats_stream_lost_consumers{stream="good"}', values: 0x30 }
      - { series: 'nats_jetstream_lost_streams{account="bad"}', values: 1x30 }
      - { series: 'nats_jetstream_lost_streams{account="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsMessagesLost",stream="bad"}', value: 1 }
          - { labels: '{alertname="NatsConsumersLost",stream="bad"}', value: 1 }
          - { labels: '{alertname="NatsStreamsLost",account="bad"}', value: 1 }
      - expr: ALERTS
        eval_time: 1450m
        exp_samples: []
  - name: an origin
    interval: 1m
    input_series:
      - { series: 'nats_stream_origin_connected{origin="bad"}', values: 0x30 }
      - { series: 'nats_stream_origin_connected{origin="good"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsOriginDisconnected",origin="bad"}', value: 1 }
  - name: a group of which no member knows a leader
    interval: 1m
    input_series:
      - { series: 'nats_raft_has_leader{instance="n1",group="bad"}', values: 0x30 }
      - { series: 'nats_raft_has_leader{instance="n2",group="bad"}', values: 0x30 }
      - { series: 'nats_raft_has_leader{instance="n1",group="good"}', values: 0x30 }
      - { series: 'nats_raft_has_leader{instance="n2",group="good"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsGroupWithoutLeader",group="bad"}', value: 1 }
  - name: replicas that lag or are silent
    interval: 1m
    input_series:
      - { series: 'nats_raft_peer_lag_entries{peer="bad"}', values: 5000x30 }
      - { series: 'nats_raft_peer_lag_entries{peer="good"}', values: 3x30 }
      - { series: 'nats_raft_peer_silence_seconds{peer="bad"}', values: 1x30 }
      - { series: 'nats_raft_peer_silence_seconds{peer="good"}', values: 1x30 }
      - { series: 'nats_raft_peer_silence_seconds{peer="silent"}', values: 0+60x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsReplicaBehind",peer="bad"}', value: 1 }
          - { labels: '{alertname="NatsReplicaBehind",peer="silent"}', value: 1 }
  - name: a stream with fewer replicas than configured
    interval: 1m
    input_series:
      - { series: 'nats_raft_members{group="a",stream="bad"}', values: 2x30 }
      - { series: 'nats_stream_replicas{stream="bad"}', values: 3x30 }
      - { series: 'nats_raft_members{group="b",stream="good"}', values: 3x30 }
      - { series: 'nats_stream_replicas{stream="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsStreamLacksReplicas",stream="bad"}', value: 1 }
  - name: a consumer that no server leads
    interval: 1m
    input_series:
      - { series: 'nats_consumer_has_leader{instance="n1",consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_has_leader{instance="n1",consumer="good"}', values: 0x30 }
      - { series: 'nats_consumer_has_leader{instance="n2",consumer="good"}', values: 1x30 }
      - { series: 'nats_consumer_has_leader{instance="n1",consumer="led elsewhere"}', values: 1x30 }
      - { series: 'nats_consumer_leader{instance="n1",consumer="led elsewhere"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConsumerWithoutLeader",consumer="bad"}', value: 1 }
  - name: a stuck consumer once, but none that is busy, done or paused
    interval: 1m
    input_series:
      - { series: 'nats_consumer_leader{instance="n1",consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{instance="n1",consumer="bad"}', values: 70x30 }
      - { series: 'nats_consumer_unacknowledged_messages{instance="n1",consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{instance="n1",consumer="bad"}', values: 5x30 }
      - { series: 'nats_consumer_leader{instance="n2",consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_pending_messages{instance="n2",consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_unacknowledged_messages{instance="n2",consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{instance="n2",consumer="bad"}', values: 5x30 }
      - { series: 'nats_consumer_leader{instance="n1",consumer="busy"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{instance="n1",consumer="busy"}', values: 70x30 }
      - { series: 'nats_consumer_unacknowledged_messages{instance="n1",consumer="busy"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{instance="n1",consumer="busy"}', values: 0+9x30 }
      - { series: 'nats_consumer_leader{instance="n1",consumer="done"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{instance="n1",consumer="done"}', values: 0x30 }
      - { series: 'nats_consumer_unacknowledged_messages{instance="n1",consumer="done"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{instance="n1",consumer="done"}', values: 5x30 }
      - { series: 'nats_consumer_leader{instance="n1",consumer="paused"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{instance="n1",consumer="paused"}', values: 70x30 }
      - { series: 'nats_consumer_unacknowledged_messages{instance="n1",consumer="paused"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{instance="n1",consumer="paused"}', values: 5x30 }
      - { series: 'nats_consumer_paused{instance="n1",consumer="paused"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConsumerPaused",consumer="paused"}', value: 1 }
          - { labels: '{alertname="NatsConsumerStuck",consumer="bad"}', value: 1 }
  - name: a restart and a reload, each once
    interval: 1m
    input_series:
      - { series: 'nats_server_info{instance="restarted"}', values: 1x30 }
      - { series: 'process_start_time_seconds{instance="restarted"}', values: 1x15 9x15 }
      - { series: 'nats_server_config_load_time_seconds{instance="restarted"}', values: 1x15 9x15 }
      - { series: 'nats_server_info{instance="reloaded"}', values: 1x30 }
      - { series: 'process_start_time_seconds{instance="reloaded"}', values: 1x30 }
      - { series: 'nats_server_config_load_time_seconds{instance="reloaded"}', values: 1x15 9x15 }
      - { series: 'nats_server_info{instance="good"}', values: 1x30 }
      - { series: 'process_start_time_seconds{instance="good"}', values: 1x30 }
      - { series: 'nats_server_config_load_time_seconds{instance="good"}', values: 1x30 }
      - { series: 'process_start_time_seconds{instance="other"}', values: 1x15 9x15 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsServerRestarted",instance="restarted"}', value: 1 }
          - { labels: '{alertname="NatsConfigurationReloaded",instance="reloaded"}', value: 1 }
  - name: two versions in one cluster
    interval: 1m
    input_series:
      - { series: 'nats_server_info{job="bad",instance="n1",version="1"}', values: 1x30 }
      - { series: 'nats_server_info{job="bad",instance="n2",version="2"}', values: 1x30 }
      - { series: 'nats_server_info{job="ours",instance="n1",version="1",release="1.0.0"}', values: 1x30 }
      - { series: 'nats_server_info{job="ours",instance="n2",version="1",release="1.0.1"}', values: 1x30 }
      - { series: 'nats_server_info{job="good",instance="n1",version="3"}', values: 1x30 }
      - { series: 'nats_server_info{job="good",instance="n2",version="3"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsVersionsDiffer",job="bad"}', value: 1 }
          - { labels: '{alertname="NatsVersionsDiffer",job="ours"}', value: 1 }
  - name: a new stale connection
    interval: 1m
    input_series:
      - { series: 'nats_server_stale_connections_total{instance="bad"}', values: 0x15 1x15 }
      - { series: 'nats_server_stale_connections_total{instance="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsStaleConnections",instance="bad"}', value: 1 }
  - name: clients that are paused half of the time
    interval: 1m
    input_series:
      - { series: 'nats_account_publish_paused_seconds_total{account="bad"}', values: 0+30x30 }
      - { series: 'nats_account_publish_paused_seconds_total{account="good"}', values: 0+1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsPublishersThrottled",account="bad"}', value: 1 }
  - name: an origin that is far ahead
    interval: 1m
    input_series:
      - { series: 'nats_stream_origin_lag_messages{origin="bad"}', values: 50000x30 }
      - { series: 'nats_stream_origin_lag_messages{origin="good"}', values: 9x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsOriginBehind",origin="bad"}', value: 1 }
  - name: many elections, but not one, nor hand-overs
    interval: 1m
    input_series:
      - { series: 'nats_raft_unplanned_elections_total{group="bad"}', values: 0+1x30 }
      - { series: 'nats_raft_unplanned_elections_total{group="good"}', values: 1x15 2x15 }
      - { series: 'nats_raft_term{group="good"}', values: 0+1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsRepeatedElections",group="bad"}', value: 1 }
  - name: a dead server once for all its groups, and not for its consumer of retained messages
    interval: 1m
    input_series:
      - { series: 'nats_raft_peer_silence_seconds{peer="bad",group="a"}', values: 0+60x30 }
      - { series: 'nats_raft_peer_silence_seconds{peer="bad",group="b"}', values: 0+60x30 }
      - { series: 'nats_consumer_has_leader{stream="$MQTT_rmsgs",consumer="index"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsReplicaBehind",peer="bad"}', value: 1 }
  - name: a stuck consumer, but not that of a sleeping device
    interval: 1m
    input_series:
      - { series: 'nats_consumer_leader{stream="S",consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{stream="S",consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_unacknowledged_messages{stream="S",consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{stream="S",consumer="bad"}', values: 5x30 }
      - { series: 'nats_consumer_leader{stream="$MQTT_msgs",consumer="device"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{stream="$MQTT_msgs",consumer="device"}', values: 1x30 }
      - { series: 'nats_consumer_unacknowledged_messages{stream="$MQTT_msgs",consumer="device"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{stream="$MQTT_msgs",consumer="device"}', values: 5x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConsumerStuck",stream="S",consumer="bad"}', value: 1 }
  - name: a growing backlog, but not a large or a swinging one
    interval: 1m
    input_series:
      - { series: 'nats_consumer_leader{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{consumer="bad"}', values: 0+90x30 }
      - { series: 'nats_consumer_ack_floor_sequence{consumer="bad"}', values: 0+10x30 }
      - { series: 'nats_consumer_leader{consumer="large"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{consumer="large"}', values: 9000x30 }
      - { series: 'nats_consumer_ack_floor_sequence{consumer="large"}', values: 0+10x30 }
      - { series: 'nats_consumer_leader{consumer="swinging"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{consumer="swinging"}', values: 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 0 500 }
      - { series: 'nats_consumer_ack_floor_sequence{consumer="swinging"}', values: 0+10x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConsumerFallsBehind",consumer="bad"}', value: 1 }
  - name: redeliveries, but not messages that ran out of them long ago
    interval: 1m
    input_series:
      - { series: 'nats_consumer_leader{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_redelivered_messages{consumer="bad"}', values: 1+1x30 }
      - { series: 'nats_consumer_unacknowledged_messages{consumer="bad"}', values: 3x30 }
      - { series: 'nats_consumer_leader{consumer="good"}', values: 1x30 }
      - { series: 'nats_consumer_redelivered_messages{consumer="good"}', values: 4x30 }
      - { series: 'nats_consumer_unacknowledged_messages{consumer="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConsumerRedelivers",consumer="bad"}', value: 1 }
  - name: a pause with messages waiting
    interval: 1m
    input_series:
      - { series: 'nats_consumer_pending_messages{consumer="bad"}', values: 7x30 }
      - { series: 'nats_consumer_paused{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{consumer="good"}', values: 0x30 }
      - { series: 'nats_consumer_paused{consumer="good"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsConsumerPaused",consumer="bad"}', value: 1 }
  - name: extensions that are off
    interval: 1m
    input_series:
      - { series: 'nats_stream_extensions_active{stream="bad"}', values: 0x30 }
      - { series: 'nats_stream_extensions_active{stream="good"}', values: 1x30 }
      - { series: 'nats_consumer_extensions_active{consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_extensions_active{consumer="good"}', values: 1x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsExtensionOff",stream="bad"}', value: 1 }
          - { labels: '{alertname="NatsExtensionOff",consumer="bad"}', value: 1 }
  - name: letters that are not stored, and no second alert for their consumer
    interval: 1m
    input_series:
      - { series: 'nats_consumer_dead_letters_failing{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_leader{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_unacknowledged_messages{consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{consumer="bad"}', values: 5x30 }
      - { series: 'nats_consumer_dead_letters_failing{consumer="good"}', values: 0x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsDeadLettersNotStored",consumer="bad"}', value: 1 }
  - name: a letter that was missed lately
    interval: 1m
    input_series:
      - { series: 'nats_consumer_dead_letters_missed_total{consumer="bad"}', values: 0x15 1x15 }
      - { series: 'nats_consumer_dead_letters_missed_total{consumer="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsDeadLettersMissed",consumer="bad"}', value: 1 }
  - name: blocked keys, and no second alert for their consumer
    interval: 1m
    input_series:
      - { series: 'nats_consumer_deferred_messages{consumer="bad"}', values: 20x30 }
      - { series: 'nats_consumer_max_unacknowledged_messages{consumer="bad"}', values: 20x30 }
      - { series: 'nats_consumer_leader{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_pending_messages{consumer="bad"}', values: 1x30 }
      - { series: 'nats_consumer_unacknowledged_messages{consumer="bad"}', values: 0x30 }
      - { series: 'nats_consumer_ack_floor_sequence{consumer="bad"}', values: 5x30 }
      - { series: 'nats_consumer_deferred_messages{consumer="good"}', values: 5x30 }
      - { series: 'nats_consumer_max_unacknowledged_messages{consumer="good"}', values: 20x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsKeysBlocked",consumer="bad"}', value: 1 }
  - name: a rate limit that drops messages
    interval: 1m
    input_series:
      - { series: 'nats_stream_rate_dropped_messages_total{stream="bad"}', values: 0+9x30 }
      - { series: 'nats_stream_rate_dropped_messages_total{stream="good"}', values: 3x30 }
      - { series: 'nats_stream_rate_refused_messages_total{stream="bad"}', values: 0x30 }
      - { series: 'nats_stream_rate_refused_messages_total{stream="good"}', values: 3x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsStreamRateLimited",stream="bad"}', value: 1 }
  - name: a slow ack time
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_ack_duration_seconds_bucket{instance="bad",le="2.5"}', values: 0x30 }
      - { series: 'nats_jetstream_ack_duration_seconds_bucket{instance="bad",le="5"}', values: 0+60x30 }
      - { series: 'nats_jetstream_ack_duration_seconds_bucket{instance="bad",le="+Inf"}', values: 0+60x30 }
      - { series: 'nats_jetstream_ack_duration_seconds_bucket{instance="good",le="0.1"}', values: 0+60x30 }
      - { series: 'nats_jetstream_ack_duration_seconds_bucket{instance="good",le="+Inf"}', values: 0+60x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsSlowAcks",instance="bad"}', value: 1 }
  - name: a slow sync time
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_sync_duration_seconds_bucket{instance="bad",le="2.5"}', values: 0x30 }
      - { series: 'nats_jetstream_sync_duration_seconds_bucket{instance="bad",le="5"}', values: 0+60x30 }
      - { series: 'nats_jetstream_sync_duration_seconds_bucket{instance="bad",le="+Inf"}', values: 0+60x30 }
      - { series: 'nats_jetstream_sync_duration_seconds_bucket{instance="good",le="0.1"}', values: 0+60x30 }
      - { series: 'nats_jetstream_sync_duration_seconds_bucket{instance="good",le="+Inf"}', values: 0+60x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsSlowSyncs",instance="bad"}', value: 1 }
  - name: a slow api time
    interval: 1m
    input_series:
      - { series: 'nats_jetstream_api_duration_seconds_bucket{instance="bad",le="2.5"}', values: 0x30 }
      - { series: 'nats_jetstream_api_duration_seconds_bucket{instance="bad",le="5"}', values: 0+60x30 }
      - { series: 'nats_jetstream_api_duration_seconds_bucket{instance="bad",le="+Inf"}', values: 0+60x30 }
      - { series: 'nats_jetstream_api_duration_seconds_bucket{instance="good",le="0.1"}', values: 0+60x30 }
      - { series: 'nats_jetstream_api_duration_seconds_bucket{instance="good",le="+Inf"}', values: 0+60x30 }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NatsSlowApi",instance="bad"}', value: 1 }
