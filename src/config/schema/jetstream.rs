//! The keys of the blocks about streams.

keys! {
    /// `jetstream {}` at the top level.
    enum JetStream in "jetstream" {
        /// `false` keeps the block and turns JetStream off
        Enabled("enabled", "enable"): Bool, default "`true`", reloads Yes;
        /// the data goes into its subdirectory `jetstream`
        StoreDir("store_dir", "store", "storedir"):
            Path, default "[`~/.local/state/nats`](store.md#where-the-store-is)", reloads No;
        /// all streams in memory together. A reload can raise a configured value
        MaxMemoryStore("max_memory_store", "max_mem_store", "max_mem"):
            Size, default "[3/4 of the memory](sizing.md#defaults-in-a-container)",
            reloads Partly;
        /// all streams in files together. A reload can raise a configured value
        MaxFileStore("max_file_store", "max_file"):
            Size, default "3/4 of the free space", reloads Partly;
        /// `always` syncs before each acknowledgement; with a duration, [a power cut loses messages](durability.md#if-you-want-less)
        SyncInterval("sync_interval", "sync"): Duration, default "`always`", reloads No;
        /// can only be `shared`: [one Raft log](clusters.md#one-log-for-all-groups) for all groups
        RaftLog("raft_log"): String, default "`shared`", reloads No, OnlyHere;
        /// [replace the leaders](clusters.md#failover) of a server that is silent for so long; at least `"750ms"`
        FailoverTimeout("failover_timeout"): Seconds, default "`\"1.25s\"`", reloads Yes, OnlyHere;
        /// [spread leaders](clusters.md#balanced-leaders) over the servers: `true`, `false` or `auto`
        BalanceLeaders("balance_leaders"): String, default "`auto`", reloads Yes, OnlyHere;
        /// [back up all streams](backups.md), to a folder or to S3
        Backup("backup"): Block(Backup), reloads Yes, OnlyHere;
        /// a name that tells this JetStream from others across leaf nodes
        Domain("domain"): String, reloads No;
        /// whether a leaf node joins its hub's JetStream: `will_extend` or `no_extend`
        ExtensionHint("extension_hint"): String, reloads No;
        /// no two replicas share a server tag that begins with this
        UniqueTag("unique_tag"): String, reloads No;
        /// encrypt the files with this secret
        EncryptionKey("encryption_key", "key", "ek"): String, reloads No;
        /// the secret before it, to change keys
        PrevEncryptionKey("prev_encryption_key", "prev_key", "prev_ek"): String, reloads No;
        /// `chacha` (also `chachapoly`) or `aes`
        Cipher("cipher"): String, default "`chacha`", reloads No;
        /// Keep the secret in a TPM
        Tpm("tpm"): Block(Tpm), reloads No, NotSupported;
        /// refuse API requests with unknown fields
        Strict("strict"): Bool, default "`true`", reloads No;
        /// limits on streams and consumers of all accounts
        Limits("limits"): Block(JetStreamLimits), reloads Yes;
        /// most messages that wait for one stream to store them
        MaxBufferedMsgs("max_buffered_msgs"): Number, default "100000", reloads No;
        /// the same in bytes
        MaxBufferedSize("max_buffered_size"): Size, default "`128MB`", reloads No;
        /// most waiting API requests that change something
        RequestQueueLimit("request_queue_limit"): Number, default "10000", reloads No;
        /// most waiting API requests for information
        InfoQueueLimit("info_queue_limit"): Number, default "`request_queue_limit`", reloads No;
        /// unconfirmed bytes on their way to replicas that catch up
        MaxOutstandingCatchup("max_outstanding_catchup"): Size, default "`64MB`", reloads No;
        /// most disk operations at once, 4 to 8192
        MaxConcurrentIo("max_concurrent_io"): Number, default "4096", reloads No;
        /// entries of the meta log above which a snapshot replaces it
        MetaCompact("meta_compact"): Number, default "1024 if neither is set", reloads Yes;
        /// the same in bytes
        MetaCompactSize("meta_compact_size"): Size, default "`8MB` if neither is set", reloads Yes;
        /// changes of streams and consumers wait for that snapshot
        MetaCompactSync("meta_compact_sync"): Bool, default "`false`", reloads Yes;
    }

    /// `backup {}` in `jetstream`.
    enum Backup in "backup" {
        /// `"s3://bucket/prefix"`, or the path of a folder that all servers share
        Url("url"): String, reloads Yes;
        /// the time between two backups of a stream that changes
        Every("every"): Duration, default "`\"1m\"`", reloads Yes;
        /// for how long a stream can return to an earlier state
        Keep("keep"): Duration, default "`\"7d\"`", reloads Yes;
        /// encrypt the backups with this secret; required if the store is encrypted
        Key("key"): String, reloads Yes;
        /// the URL of a store other than Amazon's
        Endpoint("endpoint"): String, default "`$AWS_ENDPOINT_URL`", reloads Yes;
        /// the bucket's region
        Region("region"): String, default "`$AWS_REGION`, or `us-east-1`", reloads Yes;
        /// the id of the credentials
        AccessKey("access_key"): String, default "[from the environment](backups.md#s3)", reloads Yes;
        /// the secret of the credentials
        SecretKey("secret_key"): String, reloads Yes;
        /// the authorities of the store's certificate
        CaFile("ca_file"): Path, default "`$AWS_CA_BUNDLE`, or the system's", reloads Yes;
    }

    /// `limits {}` in `jetstream`.
    enum JetStreamLimits in "jetstream limits" {
        /// the highest `max_ack_pending` of a consumer
        MaxAckPending("max_ack_pending"): Number, default "no limit", reloads Yes;
        /// most messages that one pull request asks for
        MaxRequestBatch("max_request_batch"): Number, default "no limit", reloads Yes;
        /// most consumers of a stream if neither it nor its account has a limit; -1 is no limit
        DefaultMaxConsumers("default_max_consumers"): Number, default "1000", reloads Yes;
        /// the longest `duplicate_window` of a stream
        DuplicateWindow("duplicate_window"): Duration, default "no limit", reloads Yes;
        /// most replicated streams and consumers on this server
        MaxHaAssets("max_ha_assets"): Number, default "no limit", reloads Yes;
        /// each account's [memory beside messages](sizing.md#what-an-account-may-cost); -1 is no limit
        MaxOverhead("max_overhead"):
            Size, default "the account's storage limits together", reloads Yes, OnlyHere;
        /// limits on batches that clients publish
        Batch("batch"): Block(Batch), reloads Yes;
    }

    /// `batch {}` in those limits.
    enum Batch in "batch" {
        /// most messages in an atomic batch
        MaxMsgs("max_msgs"): Number, default "1000", reloads Yes;
        /// most open batches of a stream
        MaxInflightPerStream("max_inflight_per_stream"):
            Number, default "50 atomic, 1000 fast", reloads Yes;
        /// most open batches of the server
        MaxInflightTotal("max_inflight_total"):
            Number, default "1000 atomic, 50000 fast", reloads Yes;
        /// the silence after which an open batch is dropped
        Timeout("timeout"): Duration, default "`\"10s\"`", reloads Yes;
    }

    /// `tpm {}`.
    enum Tpm in "tpm" {
        /// The file of the sealed key; JetStream does not start
        KeysFile("keys_file"): Path, reloads No, NotSupported;
        /// The password of that key; ignored
        EncryptionPassword("encryption_password"): String, reloads No, NotSupported;
        /// The password of the TPM's root key; ignored
        SrkPassword("srk_password"): String, reloads No, NotSupported;
        /// The register that the key is bound to; ignored
        Pcr("pcr"): Number, reloads No, NotSupported;
        /// the same as `cipher` in `jetstream`
        Cipher("cipher"): String, default "`chacha`", reloads No;
    }

    /// `feature_flags {}`.
    enum FeatureFlag in "feature_flags" {
        /// subjects for acknowledgements and flow control name the domain and the account
        JsAckFcV2("js_ack_fc_v2"): Bool, default "`false`", reloads No;
        /// reply subjects of mirrors and sources name domain, account, stream and consumer
        JsApiReplyV2("js_api_reply_v2"): Bool, default "`false`", reloads No;
        /// a replicated mirror skips a gap in one step, which servers before 2.14 cannot read
        JsRaftDeleteRange("js_raft_delete_range"): Bool, default "`true`", reloads No;
        /// snapshots of replicated streams hold the progress of their sources, in a format that
        /// servers before 2.15 cannot read
        JsSnapshotSources("js_snapshot_sources"):
            Bool, default "where needed, if all replicas can read it", reloads No;
    }
}
