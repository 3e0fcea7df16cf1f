# Prometheus alert rules for the figures at /metrics; docs/monitoring.md describes them.
# The rules expect one scrape job for each cluster, with `consumers=true`.
# To test a change: promtool test rules alerts_test.yml
groups:
  - name: nats-servers
    rules:
      # Upstream's server has no /metrics. After a rollback, the routes of the others show that it runs.
      - alert: NatsServerDown
        expr: >
          up == 0 and on (job, instance) (
            max_over_time(nats_server_info[1d])
            unless on (job, server_name) label_replace(nats_route_subscriptions, "server_name", "$1", "peer", "(.*)")
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check its process and its monitoring port. If it runs upstream's server now, take it out of the scrape job.
      - alert: NatsServerRestarted
        expr: changes(process_start_time_seconds[10m]) > 0 and on (job, instance) nats_server_info
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} has restarted"
          description: If that was not planned, read the end of its previous log.
      - alert: NatsConfigurationReloaded
        expr: >
          changes(nats_server_config_load_time_seconds[10m]) > 0
          unless changes(process_start_time_seconds[10m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} has reloaded its configuration"
          description: Its log lists what changed.
      - alert: NatsVersionsDiffer
        expr: count by (job) (count by (job, version, release) (nats_server_info{version!=""})) > 1
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "The servers of {{ $labels.job }} run {{ $value }} versions"
          description: Finish the upgrade before you use features of the newest.
      # Certificates that expire in the same second count as one, however many listeners and servers have it.
      - alert: NatsCertificateExpires
        expr: count_values by (job) ("expiry", nats_server_certificate_expiry_time_seconds < time() + 14 * 86400)
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.job }} expires at {{ $labels.expiry | humanizeTimestamp }}"
          description: Replace its files. nats_server_certificate_expiry_time_seconds names its {{ $value }} listeners.
      - alert: NatsCertificateNotRenewed
        expr: nats_server_certificate_renewal_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the new TLS files for {{ $labels.listener }}"
          description: The log says why. The former certificate is in use, but a restart would fail.
      - alert: NatsTokenIssuerFailing
        expr: nats_server_token_issuer_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the keys of the token issuer {{ $labels.issuer }}"
          description: The log says why. The last keys serve for 24 hours, but not over a restart.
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
      - alert: NatsStaleConnections
        expr: increase(nats_server_stale_connections_total[10m]) > 0
        labels: { severity: info }
        annotations:
          summary: "Connections of {{ $labels.instance }} stopped answering pings"
          description: /connz?state=closed names them. Check the network, and whether their processes hang.
      - alert: NatsPublishersThrottled
        expr: rate(nats_account_publish_paused_seconds_total[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Rate limits pause clients of {{ $labels.account }} on {{ $labels.instance }}"
          description: In /connz, publish_rate has their limits and pauses. Slow them, or raise the limit.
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
      # A full disk, a write error and a rate limit may have their own alerts. A condition that is not met is no fault.
      - alert: NatsMessagesRefused
        expr: >
          max by (job, account, stream, cause) (
            time() - nats_stream_last_refusal_time_seconds{cause!="condition"} < 600
            unless (nats_stream_last_refusal_time_seconds{cause="disk_full"} and on (job, instance) nats_jetstream_disk_full == 1)
            unless (nats_stream_last_refusal_time_seconds{cause="store"} and ignoring (cause) nats_stream_write_failed == 1)
            unless (
              nats_stream_last_refusal_time_seconds{cause="overload"} and ignoring (cause)
              increase(nats_stream_rate_refused_messages_total[10m]) + increase(nats_stream_rate_dropped_messages_total[10m]) > 0
            )
          )
        labels: { severity: warning }
        annotations:
          summary: "The stream {{ $labels.stream }} has refused messages: {{ $labels.cause }}"
          description: The stream's information has the error. Publishers that ask for no ack do not learn of the loss.
      - alert: NatsMqttMessagesRefused
        expr: increase(nats_mqtt_refused_messages_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Streams have refused messages from or for MQTT clients of {{ $labels.instance }}"
          description: NatsMessagesRefused names the stream and the cause. Wills and messages with QoS 0 are lost by that.
      - alert: NatsReplicaDamaged
        expr: nats_stream_damaged == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The replica of {{ $labels.stream }} on {{ $labels.instance }} is damaged, and not repaired yet"
          description: A repair needs a healthy replica and room on the disk. Check the log and the disk.
      - alert: NatsReplicaDiffered
        expr: increase(nats_stream_mismatches_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The replica of {{ $labels.stream }} on {{ $labels.instance }} has differed from its leader"
          description: It is repaired by itself. Check that server's disk and memory.
      - alert: NatsBackupFailing
        expr: nats_jetstream_backup_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Backups fail on {{ $labels.instance }}: {{ $labels.cause }}"
          description: The log and /varz have the error. The next run that succeeds catches up.
      # One alert for each server, however many streams it leads.
      - alert: NatsBackupsOld
        expr: >
          count by (job, instance) (
            nats_stream_backup_age_seconds > on (job, instance) group_left 3 * nats_jetstream_backup_interval_seconds + 600
          )
        labels: { severity: critical }
        annotations:
          summary: "The backups of {{ $value }} streams on {{ $labels.instance }} are behind"
          description: A lost site would cost what they have stored since. Check the target, and the link to it.
      - alert: NatsStreamWriteFailed
        expr: nats_stream_write_failed == 1
        labels: { severity: critical }
        annotations:
          summary: "The stream {{ $labels.stream }} cannot write on {{ $labels.instance }}"
          description: It stores nothing there. The log has the error; mend it and restart.
      - alert: NatsMessagesLost
        # A stream reports its loss until it is purged, so the alert ends a day after the last one.
        expr: nats_stream_lost_messages > 0 unless nats_stream_lost_messages <= nats_stream_lost_messages offset 1d
        labels: { severity: critical }
        annotations:
          summary: "The stream {{ $labels.stream }} has lost {{ $value }} messages on {{ $labels.instance }}"
          description: Their files are missing or damaged. Check the disk, and restore the stream from a backup.
      - alert: NatsConsumersLost
        expr: nats_stream_lost_consumers > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The stream {{ $labels.stream }} has lost consumers on {{ $labels.instance }}"
          description: The stream's state names them. Create each one again, or delete it.
      - alert: NatsStreamsLost
        # A stream that has begun anew counts until it is purged, so this alert also ends after a day.
        expr: nats_jetstream_lost_streams > 0 unless nats_jetstream_lost_streams <= nats_jetstream_lost_streams offset 1d
        labels: { severity: critical }
        annotations:
          summary: "The account {{ $labels.account }} has lost streams on {{ $labels.instance }}"
          description: The log names them. Restore each one, create it again, or delete it.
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
      - alert: NatsAccountOverheadNearLimit
        expr: >
          sum without (kind) (nats_jetstream_account_overhead_bytes)
          / (nats_jetstream_account_overhead_limit_bytes > 0) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The account {{ $labels.account }} uses {{ $value | humanizePercentage }} of its overhead on {{ $labels.instance }}"
          description: At the limit its requests are refused. The label kind tells what takes the memory.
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
      - alert: NatsOriginBehind
        expr: max by (job, account, stream, origin) (nats_stream_origin_lag_messages) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The stream {{ $labels.stream }} is {{ $value }} messages behind {{ $labels.origin }}"
          description: Check the links that lead to the origin, and the disk of the stream.
      - alert: NatsRepeatedElections
        expr: >
          sum by (job, group, account, stream) (increase(nats_raft_unplanned_elections_total[10m])) > 2.5
          unless max by (job, group, account, stream) (nats_raft_has_leader) == 0
        labels: { severity: info }
        annotations:
          summary: "The Raft group {{ $labels.group }} {{ $labels.stream }} keeps electing leaders"
          description: Planned hand-overs do not count. Unless servers have crashed, look for a slow disk or network.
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
      # One alert for each server, however many groups it is in.
      - alert: NatsReplicaBehind
        expr: >
          count by (job, peer) (
            nats_raft_peer_lag_entries > 1000 or nats_raft_peer_silence_seconds > 30
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is behind or silent in {{ $value }} Raft groups"
          description: Check that server's routes and disk. One more failure may cost the quorum.
      # Each server has a consumer of retained MQTT messages, which goes away with it.
      - alert: NatsConsumerWithoutLeader
        expr: max by (job, account, stream, consumer) (nats_consumer_has_leader{stream!="$MQTT_rmsgs"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} has no leader"
          description: It delivers nothing until a majority of its servers is back.
      # An MQTT session keeps its messages while its device is away. Failing extensions have their own alerts.
      - alert: NatsConsumerStuck
        expr: >
          max by (job, account, stream, consumer) (
            nats_consumer_pending_messages + nats_consumer_unacknowledged_messages > 0
            and nats_consumer_leader{stream!~"[$]MQTT_.*"} == 1
            and changes(nats_consumer_ack_floor_sequence[5m]) == 0
            unless nats_consumer_paused
            unless nats_consumer_dead_letters_failing == 1
            unless nats_consumer_deferred_messages >= nats_consumer_max_unacknowledged_messages
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} is stuck with {{ $value }} messages"
          description: >
            Its oldest message stays unacknowledged. Without waiting requests or deliveries, no client
            is running; with redeliveries, a client fails on that message.
      - alert: NatsConsumerFallsBehind
        expr: >
          max by (job, account, stream, consumer) (
            delta(nats_consumer_pending_messages{stream!~"[$]MQTT_.*"}[5m]) > 25
            and nats_consumer_leader == 1
            and changes(nats_consumer_ack_floor_sequence[5m]) > 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} falls behind by {{ $value | humanize }} messages in five minutes"
          description: Messages come faster than its clients finish them. Add workers.
      # Messages that are out of deliveries stay in this count, so it must also change.
      - alert: NatsConsumerRedelivers
        expr: >
          max by (job, account, stream, consumer) (
            nats_consumer_redelivered_messages{stream!~"[$]MQTT_.*"} > 0
            and nats_consumer_unacknowledged_messages > 0
            and changes(nats_consumer_redelivered_messages[5m]) > 0
            and nats_consumer_leader == 1
          )
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} keeps delivering messages again"
          description: Its clients reject them, or take longer than ack_wait.
      - alert: NatsConsumerPaused
        expr: max by (job, account, stream, consumer) (nats_consumer_pending_messages > 0 and nats_consumer_paused)
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} is paused with {{ $value }} messages waiting"
          description: Resume it, or wait until the pause ends.

  - name: nats-extensions
    rules:
      - alert: NatsExtensionOff
        expr: >
          max by (job, account, stream, consumer) (
            nats_stream_extensions_active == 0 or nats_consumer_extensions_active == 0
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.stream }} {{ $labels.consumer }} works without an extension that it asks for"
          description: In /jsz, ext says why. Correct the key, or move the leader off upstream's server.
      - alert: NatsDeadLettersNotStored
        expr: max by (job, account, stream, consumer) (nats_consumer_dead_letters_failing) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} cannot store dead letters"
          description: Their messages stay unacknowledged. Let a stream take $DLQ.>, and give it room.
      - alert: NatsDeadLettersMissed
        expr: max by (job, account, stream, consumer) (increase(nats_consumer_dead_letters_missed_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} has lost messages before their dead letters were stored"
          description: A limit, a purge or a delete removed them from the stream.
      - alert: NatsKeysBlocked
        expr: >
          max by (job, account, stream, consumer) (
            nats_consumer_deferred_messages >= nats_consumer_max_unacknowledged_messages
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.stream }} > {{ $labels.consumer }} has {{ $value }} messages that wait for their keys"
          description: Terminate the oldest unacknowledged message, or set max_deliver.
      - alert: NatsStreamRateLimited
        expr: >
          sum by (job, account, stream) (
            increase(nats_stream_rate_refused_messages_total[10m])
            + increase(nats_stream_rate_dropped_messages_total[10m])
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: "The rate limit of the stream {{ $labels.stream }} keeps messages out"
          description: Slow its publishers, or raise ext.rate. Those that ask for no ack do not learn of the loss.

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
