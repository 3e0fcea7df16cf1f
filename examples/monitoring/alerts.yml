# Prometheus alert rules for the figures at /metrics; docs/monitoring.md describes them.
# The rules expect one scrape job for each cluster, with `consumers=true`.
# To test a change: promtool test rules alerts_test.yml
groups:
  - name: nats-servers
    rules:
      - alert: NatsServerDown
        expr: up == 0 and on (job, instance) max_over_time(nats_server_info[1d])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check its process and its monitoring port.
      - alert: NatsCertificateExpires
        expr: nats_server_certificate_expiry_time_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace the files and reload the configuration.
      - alert: NatsConnectionsNearLimit
        expr: nats_server_connections / (nats_server_max_connections > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of max_connections"
          description: Raise the limit, or look in /connz for a client that leaks connections.
      - alert: NatsSlowConsumers
        expr: increase(nats_server_slow_consumers_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Connections of {{ $labels.instance }} read too slowly"
          description: /connz?state=closed and the log name them.
      - alert: NatsRouteMissing
        expr: nats_route_peers < max_over_time(nats_route_peers[1h])
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has routes to only {{ $value }} servers"
          description: It had more within the last hour. /routez lists those that are left.
      - alert: NatsGatewayDown
        expr: nats_gateway_connected == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not reach the cluster {{ $labels.gateway }}"
          description: The log says why the connection fails.
      - alert: NatsLeafNodeDisconnected
        expr: nats_leafnode_connected_remotes < nats_leafnode_remotes
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The leaf node {{ $labels.instance }} does not reach a hub"
          description: The log says why the connection fails.

  - name: nats-jetstream
    rules:
      - alert: NatsJetStreamStopped
        expr: nats_jetstream_enabled == 0 and max_over_time(nats_jetstream_enabled[1d]) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "JetStream has stopped on {{ $labels.instance }}"
          description: See the log. After a full disk it starts again once there is room; after other faults, restart.
      - alert: NatsDiskFull
        expr: nats_jetstream_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "JetStream's disk is full on {{ $labels.instance }}"
          description: Streams refuse messages. Purge or delete streams, or make room on the volume.
      - alert: NatsStreamWriteFailed
        expr: nats_stream_write_failed == 1
        labels: { severity: critical }
        annotations:
          summary: "The stream {{ $labels.stream }} cannot write on {{ $labels.instance }}"
          description: It stores nothing there. The log has the error; mend it and restart.
      - alert: NatsStorageNearLimit
        expr: >
          sum without (account) (nats_jetstream_storage_bytes)
          / (nats_jetstream_max_storage_bytes > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of max_file_store"
          description: Raise the limit, or limit the largest streams.
      - alert: NatsMemoryNearLimit
        expr: >
          sum without (account) (nats_jetstream_memory_bytes)
          / (nats_jetstream_max_memory_bytes > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of max_memory_store"
          description: Raise the limit, or limit the largest streams in memory.
      # A stream that discards old messages is meant to be at its limit.
      - alert: NatsStreamNearLimit
        expr: >
          max by (job, account, stream) (
            (nats_stream_bytes / nats_stream_max_bytes > 0.9
              or nats_stream_messages / nats_stream_max_messages > 0.9)
            and nats_stream_discards_new == 1
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The stream {{ $labels.stream }} is {{ $value | humanizePercentage }} full"
          description: At its limit it refuses messages. Raise the limit, or consume faster.
      - alert: NatsOriginDisconnected
        expr: max by (job, account, stream, origin) (nats_stream_origin_connected) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The stream {{ $labels.stream }} does not reach its origin {{ $labels.origin }}"
          description: The stream's information has the error.
      - alert: NatsGroupWithoutLeader
        expr: max by (job, group, account, stream) (nats_raft_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The Raft group {{ $labels.group }} {{ $labels.stream }} has no leader"
          description: It takes no changes until a majority of its servers is back.
      - alert: NatsStreamLacksReplicas
        expr: >
          max by (job, account, stream) (nats_raft_members)
          < max by (job, account, stream) (nats_stream_replicas)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The stream {{ $labels.stream }} has only {{ $value }} replicas"
          description: A server was evacuated or removed. Once one is free, scale the stream down and up again.
      - alert: NatsReplicaBehind
        expr: >
          max by (job, group, account, stream, peer) (
            nats_raft_peer_lag_entries > 1000 or nats_raft_peer_silence_seconds > 30
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is behind or silent in {{ $labels.group }} {{ $labels.stream }}"
          description: Check that server's routes and disk. One more failure may cost the quorum.
      - alert: NatsConsumerWithoutLeader
        expr: max by (job, account, stream, consumer) (nats_consumer_has_leader) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} has no leader"
          description: It delivers nothing until a majority of its servers is back.
      - alert: NatsConsumerStuck
        expr: >
          max by (job, account, stream, consumer) (
            nats_consumer_pending_messages + nats_consumer_unacknowledged_messages > 0
            and nats_consumer_leader == 1
            and changes(nats_consumer_ack_floor_sequence[5m]) == 0
            unless nats_consumer_paused
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} is stuck with {{ $value }} messages"
          description: >
            Its oldest message stays unacknowledged. Without waiting requests or deliveries, no client
            is running; with redeliveries, a client fails on that message.

  - name: nats-latencies
    rules:
      - alert: NatsSlowAcks
        expr: histogram_quantile(0.99, rate(nats_jetstream_ack_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Publishers on {{ $labels.instance }} wait {{ $value | humanizeDuration }} for acks"
          description: Compare the times to sync (the disk) and to commit (the followers).
      - alert: NatsSlowSyncs
        expr: histogram_quantile(0.99, rate(nats_jetstream_sync_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: The disk is overloaded or failing.
      - alert: NatsSlowApi
        expr: histogram_quantile(0.99, rate(nats_jetstream_api_duration_seconds_bucket[5m])) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "API requests on {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: Clients usually give up after 5 seconds. See which account has queued requests.
