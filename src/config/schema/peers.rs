//! The keys of the blocks about routes, gateways and leaf nodes.

keys! {
    /// `cluster {}`.
    enum Cluster in "cluster" {
        /// the same on all servers of the cluster, without spaces
        Name("name"): String, default "made up at start", reloads Yes;
        /// `host` and `port` in one
        Listen("listen"): Address, default "off", reloads No;
        /// the address that routes connect to
        Host("host", "net"): String, default "`0.0.0.0`", reloads No;
        /// the port that routes connect to
        Port("port"): Number, default "off", reloads No;
        /// the `host:port` that other servers are told in place of the real one
        Advertise("advertise", "cluster_advertise"): String, reloads Yes;
        /// URLs of servers to connect to, such as `"nats://a:6222"`; they tell of the rest
        Routes("routes"): List, reloads Yes;
        /// what routes log in with
        Authorization("authorization"): Block(Authorization), reloads Yes;
        /// TLS for routes, in both directions
        Tls("tls"): Block(Tls), reloads Yes;
        /// the subjects that cross routes
        Permissions("permissions"): Block(Permissions), default "all", reloads Yes;
        /// do not tell clients the addresses of the cluster's servers
        NoAdvertise("no_advertise"): Bool, default "`false`", reloads Yes;
        /// further attempts to reach a server that is not in `routes`
        ConnectRetries("connect_retries"): Number, default "0", reloads Yes;
        /// double the pause between attempts, from 1 s to 30 s
        ConnectBackoff("connect_backoff"): Bool, default "`false`", reloads Yes;
        /// routes to each server, the same on all; -1 is one route without a pool
        PoolSize("pool_size"): Number, default "3", reloads Yes;
        /// accounts that get a route of their own; the system account always does if there is a
        /// pool
        Accounts("accounts"): Strings, default "the system account", reloads Yes;
        /// a string is the `mode`; `true` is `s2_fast`
        Compression("compression"):
            Bool | String | Block(Compression), default "`accept`", reloads Yes;
        /// time between PINGs, at most 30 s
        PingInterval("ping_interval"): Duration, default "the server's", reloads Yes;
        /// unanswered PINGs after which a route is closed
        PingMax("ping_max"): Number, default "the server's", reloads Yes;
        /// how long one write may take
        WriteDeadline("write_deadline"): Duration, default "the server's", reloads Yes;
        /// what follows when it takes longer: `close` or `retry`
        WriteTimeout("write_timeout"): String, default "`retry`", reloads Yes;
    }

    /// `compression {}` of routes and leaf nodes.
    enum Compression in "compression" {
        /// `off`, `accept` (if the other side asks), `s2_fast`, `s2_better`, `s2_best`, or
        /// `s2_auto` (by round trip time)
        Mode("mode"): String, default "`accept` for routes, `s2_auto` for leaf nodes", reloads Yes;
        /// the round trip times above which `s2_auto` goes from none to fast, better and best
        RttThresholds("rtt_thresholds", "thresholds", "rtts", "rtt"):
            List, default "`[\"10ms\", \"50ms\", \"100ms\"]`", reloads Yes;
    }

    /// `gateway {}`.
    enum Gateway in "gateway" {
        /// the name of this cluster
        Name("name"): String, default "required", reloads No;
        /// `host` and `port` in one
        Listen("listen"): Address, default "off", reloads No;
        /// the address that other clusters connect to
        Host("host", "net"): String, default "`0.0.0.0`", reloads No;
        /// the port that they connect to
        Port("port"): Number, default "required", reloads No;
        /// the `host:port` that they are told in place of the real one
        Advertise("advertise"): String, reloads No;
        /// the clusters to connect to; they tell of the rest
        Gateways("gateways"): ListOfBlocks(RemoteGateway), reloads Partly;
        /// what other clusters log in with
        Authorization("authorization"): Block(Authorization), reloads No;
        /// TLS for gateways, in both directions
        Tls("tls"): Block(Tls), reloads Yes;
        /// refuse clusters that are not in `gateways`
        RejectUnknownCluster("reject_unknown_cluster", "reject_unknown"):
            Bool, default "`false`", reloads No;
        /// further attempts to reach a cluster that is not in `gateways`
        ConnectRetries("connect_retries"): Number, default "0", reloads No;
        /// double the pause between attempts, from 1 s to 30 s
        ConnectBackoff("connect_backoff"): Bool, default "`false`", reloads No;
        /// how long one write may take
        WriteDeadline("write_deadline"): Duration, default "the server's", reloads No;
        /// what follows when it takes longer: `close` or `retry`
        WriteTimeout("write_timeout"): String, default "`retry`", reloads No;
    }

    /// An entry of `gateways`.
    enum RemoteGateway in "remote gateway" {
        /// the name of the other cluster
        Name("name"): String, default "required", reloads No;
        /// the URL of one of its servers
        Url("url"): String, reloads No;
        /// several, in place of `url`
        Urls("urls"): List, reloads No;
        /// TLS towards this cluster
        Tls("tls"): Block(Tls), default "that of `gateway`", reloads Yes;
    }

    /// `leafnodes {}`.
    enum Leafnodes in "leafnodes" {
        /// `host` and `port` in one
        Listen("listen"): Address, default "off", reloads No;
        /// the address that leaf nodes connect to
        Host("host", "net"): String, default "`0.0.0.0`", reloads No;
        /// the port that they connect to
        Port("port"): Number, default "off", reloads No;
        /// the `host:port` that they are told in place of the real one
        Advertise("advertise", "leafnode_advertise"): String, reloads No;
        /// do not tell them the addresses of the cluster's servers
        NoAdvertise("no_advertise"): Bool, default "`false`", reloads No;
        /// who may connect as a leaf node
        Authorization("authorization"):
            Block(LeafAuthorization), default "the server's users", reloads Partly;
        /// TLS for leaf nodes that connect. A reload can change it, but not add or remove it
        Tls("tls"): Block(Tls), reloads Partly;
        /// the oldest version of leaf nodes, `"2.8.0"` or later
        MinVersion("min_version", "minimum_version"): String, default "any", reloads No;
        /// for leaf nodes that connect; a string is the `mode`
        Compression("compression"):
            Bool | String | Block(Compression), default "`s2_auto`", reloads Yes;
        /// do not tell one leaf node the subscriptions of another
        IsolateLeafnodeInterest("isolate_leafnode_interest", "isolate"):
            Bool, default "`false`", reloads No;
        /// how long one write may take
        WriteDeadline("write_deadline"): Duration, default "the server's", reloads No;
        /// what follows when it takes longer: `close` or `retry`
        WriteTimeout("write_timeout"): String, default "`retry`", reloads No;
        /// the hubs to connect to. A reload can add and remove them
        Remotes("remotes"): ListOfBlocks(Remote), reloads Partly;
        /// the pause between attempts to reach a hub
        ReconnectInterval("reconnect_interval", "reconnect", "reconnect_delay"):
            Duration, default "`\"1s\"`", reloads No;
        /// how long opening a connection to a hub may take
        DialTimeout("dial_timeout"): Duration, default "`\"1s\"`", reloads No;
    }

    /// `authorization {}` in `leafnodes`.
    enum LeafAuthorization in "leafnodes authorization" {
        /// the name of the only user
        User("user", "username"): String, reloads No;
        /// its password
        Password("password", "pass"): String, reloads No;
        /// a public user nkey, in place of both
        Nkey("nkey"): String, reloads No;
        /// the account that this user's leaf nodes join
        Account("account"): String, default "`$G`", reloads No;
        /// several users
        Users("users"): ListOfBlocks(LeafUser), reloads Partly;
        /// the time that a leaf node has to log in
        Timeout("timeout"): Seconds, default "2; with TLS its `timeout` + 1", reloads No;
        /// admit leaf nodes only through one of `proxies`
        ProxyRequired("proxy_required"): Bool, default "`false`", reloads No;
    }

    /// An entry of its `users`.
    enum LeafUser in "leafnodes user" {
        /// the name
        User("user", "username"): String, reloads No;
        /// the password
        Password("password", "pass"): String, reloads No;
        /// the account that its leaf nodes join
        Account("account"): String, default "`$G`", reloads No;
        /// admit the user only through one of `proxies`
        ProxyRequired("proxy_required"): Bool, default "`false`", reloads No;
        /// How fast all its connections together may publish
        PublishRate("publish_rate"): Block(PublishRate), default "no limit", reloads Yes, OnlyHere;
    }

    /// An entry of `remotes`.
    enum Remote in "remote" {
        /// the hub's servers, such as `"nats://user:secret@hub:7422"`; `ws://` and `wss://` use
        /// WebSocket
        Url("url", "urls"): Strings, default "required", reloads Yes;
        /// the account on this side
        Account("account", "local"): String, default "`$G`", reloads Yes;
        /// a file with a user's JWT and seed
        Credentials("credentials", "creds"): Path, reloads Yes;
        /// a user's seed, in place of `credentials`
        Nkey("nkey", "seed"): String, reloads Yes;
        /// TLS towards the hub
        Tls("tls"): Block(Tls), reloads Yes;
        /// do not connect
        Disabled("disabled"): Bool, default "`false`", reloads Yes;
        /// a string is the `mode`
        Compression("compression"):
            Bool | String | Block(Compression), default "`s2_auto`", reloads Yes;
        /// subjects whose messages do not come in
        DenyImports("deny_imports", "deny_import"): Strings, reloads No;
        /// subjects whose messages do not go out
        DenyExports("deny_exports", "deny_export"): Strings, reloads No;
        /// this side is the hub, although it connects
        Hub("hub"): Bool, default "`false`", reloads No;
        /// try the URLs in their order
        NoRandomize("no_randomize", "dont_randomize"): Bool, default "`false`", reloads No;
        /// use no URLs that the hub tells of
        IgnoreDiscoveredServers("ignore_discovered_servers"): Bool, default "`false`", reloads No;
        /// how long opening the connection may take
        DialTimeout("dial_timeout"): Duration, default "that of `leafnodes`", reloads No;
        /// how long to wait for the hub's INFO
        FirstInfoTimeout("first_info_timeout"): Duration, default "`\"1s\"`", reloads No;
        /// do not tell this hub the subscriptions of other leaf connections
        IsolateLeafnodeInterest("isolate_leafnode_interest", "isolate"):
            Bool, default "`false`", reloads No;
        /// ask the hub not to send the subscriptions of its other leaf nodes
        RequestIsolation("request_isolation"): Bool, default "`false`", reloads No;
        /// while the hub is lost, leave the leading of the account's streams and consumers to other
        /// servers
        JetStreamClusterMigrate("jetstream_cluster_migrate", "js_cluster_migrate"):
            Bool | Block(ClusterMigrate), default "`false`", reloads No;
        /// ask for WebSocket compression
        WsCompression(
            "ws_compression", "ws_compress", "websocket_compression", "websocket_compress"
        ): Bool, default "`false`", reloads No;
        /// ask to send WebSocket frames unmasked
        WsNoMasking("ws_no_masking", "websocket_no_masking"): Bool, default "`false`", reloads No;
        /// connect through an HTTP proxy
        Proxy("proxy"): Block(RemoteProxy), reloads Partly;
    }

    /// `jetstream_cluster_migrate {}` of a remote.
    enum ClusterMigrate in "jetstream_cluster_migrate" {
        /// how long the hub must be lost before the leaders move
        LeaderMigrateDelay("leader_migrate_delay"): Duration, default "at once", reloads No;
    }

    /// `proxy {}` of a remote.
    enum RemoteProxy in "proxy of a remote" {
        /// the proxy, `http://` or `https://`
        Url("url"): String, default "required", reloads No;
        /// the user at the proxy
        Username("username"): String, reloads No;
        /// its password
        Password("password"): String, reloads No;
        /// how long opening the tunnel may take
        Timeout("timeout"): Duration, default "`dial_timeout`", reloads No;
        /// for `https://`: the keys of [tls](#tls) for certificates, suites and curves, and
        /// `ca_file`, `insecure`, `min_version`, `timeout`
        Tls("tls"): PartialBlock, reloads Yes;
    }
}
