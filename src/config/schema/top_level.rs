//! The keys of the top level, by section of the page.

keys! {
    /// Where and how clients connect.
    enum Clients in "Clients" {
        /// `host` and `port` in one
        Listen("listen"): Address, default "`0.0.0.0:4222`", reloads No;
        /// the address that clients connect to
        Host("host", "net"): String, default "`0.0.0.0`", reloads No;
        /// the port that clients connect to
        Port("port"): Number, default "4222", reloads No;
        /// the `host:port` that clients are told in place of the real one, as behind NAT
        ClientAdvertise("client_advertise"): String, reloads Yes;
        /// TLS for clients and for `https`
        Tls("tls"): Block(Tls), reloads Partly;
        /// how often the files of all `tls` blocks are checked for [renewed certificates](tls.md#renew-certificates); `false` turns that off
        TlsWatch("tls_watch"): Bool | Duration, default "`\"10s\"`", reloads Yes, OnlyHere;
        /// with `tls`, also accept clients without it
        AllowNonTls("allow_non_tls"): Bool, default "`false`", reloads No;
        /// staple OCSP responses to the server's certificates; `true` is the mode `auto`, `false`
        /// is `never`
        Ocsp("ocsp"): Bool | Block(Ocsp), reloads Yes;
        /// keep the responses that `ocsp_peer` has fetched
        OcspCache("ocsp_cache"): Bool | Block(OcspCache), default "`true`", reloads Yes;
        /// take a client's address from a PROXY protocol header
        ProxyProtocol("proxy_protocol"): Bool, default "`false`", reloads No;
        /// turn message headers off
        NoHeaderSupport("no_header_support"): Bool, default "`false`", reloads No;
        /// clients over WebSocket
        Websocket("websocket", "ws"): Block(Websocket), reloads Partly;
        /// MQTT clients
        Mqtt("mqtt"): Block(Mqtt), reloads Partly;
    }

    /// Limits and timeouts of connections.
    enum Limits in "Limits and timeouts" {
        /// most clients at once; 0 admits none
        MaxConnections("max_connections", "max_conn"): Number, default "65536", reloads Yes;
        /// most subscriptions of one connection
        MaxSubscriptions("max_subscriptions", "max_subs"): Number, default "no limit", reloads No;
        /// most tokens in the subject of a subscription, up to 255
        MaxSubscriptionTokens("max_subscription_tokens", "max_sub_tokens"):
            Number, default "no limit", reloads No;
        /// longest protocol line, without the payload
        MaxControlLine("max_control_line"): Size, default "`4KB`", reloads Yes;
        /// largest message, with its headers; at most `max_pending`
        MaxPayload("max_payload"): Size, default "`1MB`", reloads Yes;
        /// unsent bytes at which a client is closed as a slow consumer
        MaxPending("max_pending"): Size, default "`64MB`", reloads No;
        /// How fast each connection may publish
        PublishRate("publish_rate"): Block(PublishRate), default "no limit", reloads Yes, OnlyHere;
        /// `enforce`, or `warn` to let pass what [the guards of permissions](security.md#guards) refuse
        PermissionGuards("permission_guards"): String, default "`enforce`", reloads Yes, OnlyHere;
        /// time between the server's PINGs
        PingInterval("ping_interval"): Duration, default "`\"2m\"`", reloads Yes;
        /// unanswered PINGs after which a connection is closed
        PingMax("ping_max"): Number, default "2", reloads Yes;
        /// how long one write to a connection may take
        WriteDeadline("write_deadline"): Duration, default "`\"10s\"`", reloads Yes;
        /// what follows when a write to a client takes longer: `close` or `retry`
        WriteTimeout("write_timeout"): String, default "`close`", reloads No;
        /// never slow a publisher down for a slow subscriber
        NoFastProducerStall("no_fast_producer_stall"): Bool, default "`false`", reloads Yes;
        /// look for a client's next message for 50 µs before [a thread sleeps](performance.md#polling)
        BusyPoll("busy_poll"): Bool, default "`true`", reloads Yes, OnlyHere;
        /// do not cache which subscriptions match a subject
        DisableSublistCache("disable_sublist_cache", "no_sublist_cache"):
            Bool, default "`false`", reloads No;
        /// the time over which lame duck mode closes the clients; at least 30 s
        LameDuckDuration("lame_duck_duration"): Duration, default "`\"2m\"`", reloads No;
        /// the wait before it closes the first; less than `lame_duck_duration`
        LameDuckGracePeriod("lame_duck_grace_period"): Duration, default "`\"10s\"`", reloads No;
    }

    /// Users and accounts.
    enum Users in "Users and accounts" {
        /// who may connect to the global account, `$G`
        Authorization("authorization"): Block(Authorization), reloads Partly;
        /// accounts, each with its own subjects; may also be a list of names
        Accounts("accounts"): BlocksByName(Account), reloads Yes;
        /// identity providers whose [tokens admit clients](token-login.md)
        TokenIssuers("token_issuers"): ListOfBlocks(TokenIssuer), reloads Yes, OnlyHere;
        /// the user of clients without credentials; a reload may remove it together with that user
        NoAuthUser("no_auth_user"): String, reloads No;
        /// the account for the server's events and requests
        SystemAccount("system_account", "system"): String, default "`$SYS`", reloads No;
        /// run without a system account
        NoSystemAccount("no_system_account", "no_system", "no_sys_acc"):
            Bool, default "`false`", reloads No;
        /// subject mappings of the global account
        Mappings("mappings", "maps"): ListsBySubject(Mapping), reloads Yes;
        /// the proxies that `proxy_required` accepts
        Proxies("proxies"): Block(Proxies), reloads Yes;
    }

    /// Trusted operators and the resolver.
    enum OperatorMode in "Operator mode" {
        /// the JWTs of trusted operators, or files that hold them
        Operator("operator", "operators", "root", "roots", "root_operator", "root_operators"):
            Strings, reloads No;
        /// public keys of trusted operators, in place of `operator`
        TrustedKeys("trusted_keys", "trusted"): Strings, reloads No;
        /// where account JWTs come from: `MEMORY`, `URL(...)` or a directory. A reload can change
        /// it, but not add or remove it
        Resolver("resolver", "account_resolver", "accounts_resolver"):
            String | Block(Resolver), reloads Partly;
        /// account JWTs by public key, which the resolver starts with
        ResolverPreload("resolver_preload"): Map, reloads Yes;
        /// TLS towards a `URL(...)` resolver
        ResolverTls("resolver_tls"): Block(Tls), reloads Yes;
        /// public keys of the only accounts whose users may connect, besides the system account
        ResolverPinnedAccounts("resolver_pinned_accounts"): Strings, default "all", reloads Yes;
        /// a bearer JWT for clients that bring none
        DefaultSentinel("default_sentinel"): String, reloads Yes;
    }

    /// The server's identity, its connections to other servers, and JetStream.
    enum Servers in "Servers and storage" {
        /// a name without spaces, unique among connected servers; JetStream needs it in a cluster
        ServerName("server_name"): String, default "the server's id", reloads No;
        /// tags for placing streams and selecting servers, such as `"az:1"`
        ServerTags("server_tags"): Strings, reloads Yes;
        /// strings that monitoring shows
        ServerMetadata("server_metadata"): Map, reloads Yes;
        /// routes to the other servers of a cluster
        Cluster("cluster"): Block(Cluster), reloads Partly;
        /// connections to other clusters
        Gateway("gateway"): Block(Gateway), reloads Partly;
        /// connections from leaf nodes and to hubs
        Leafnodes("leafnodes", "leaf"): Block(Leafnodes), reloads Partly;
        /// streams and consumers; also `enabled` or `disabled`. A reload can turn it on and off
        JetStream("jetstream"): Bool | Block(JetStream), default "`false`", reloads Partly;
        /// the same as `store_dir` in `jetstream`; set only one. It may change while JetStream is
        /// off
        StoreDir("store_dir", "storedir"):
            Path, default "[`~/.local/state/nats`](store.md#where-the-store-is)", reloads No;
        /// by account without JetStream, the domain that gets its JetStream requests
        DefaultJsDomain("default_js_domain"): Map, reloads No;
        /// formats that older servers or clients may not understand
        FeatureFlags("feature_flags"): Block(FeatureFlag), reloads No;
    }

    /// Monitoring, profiles, and files that describe the process.
    enum Monitoring in "Monitoring" {
        /// the monitoring port; without a host, on the clients' address
        Http("http"): Address, default "off", reloads No;
        /// the same with the certificate of `tls`, in place of `http`
        Https("https"): Address, default "off", reloads No;
        /// only the port of `http`
        HttpPort("http_port", "monitor_port"): Number, default "off", reloads No;
        /// only the port of `https`
        HttpsPort("https_port"): Number, default "off", reloads No;
        /// a prefix for all paths of monitoring
        HttpBasePath("http_base_path"): String, default "`/`", reloads No;
        /// Who may use the monitoring port
        HttpAuthorization("http_authorization"): Block(HttpAuthorization), reloads Yes, OnlyHere;
        /// Logins in the web console
        Console("console"): Block(Console), reloads Yes, OnlyHere;
        /// closed connections that `/connz` remembers
        MaxClosedClients("max_closed_clients"): Number, default "10000", reloads No;
        /// the port for profiles
        ProfPort("prof_port"): Number, default "off", reloads No;
        /// above 0, record waits for locks for the block profile
        ProfBlockRate("prof_block_rate"): Number, default "0", reloads Yes;
        /// a file for the process id
        PidFile("pid_file", "pidfile"): Path, reloads Yes;
        /// a directory for a file that lists the bound ports
        PortsFileDir("ports_file_dir"): Path, reloads Yes;
    }

    /// The log.
    enum Logging in "Logging" {
        /// where the log goes
        LogFile("log_file", "logfile"): Path, default "standard error", reloads Yes;
        /// the size at which the file is rotated
        LogfileSizeLimit("logfile_size_limit", "log_size_limit"): Size, default "never", reloads No;
        /// how many log files rotation keeps
        LogfileMaxNum("logfile_max_num", "log_max_num"): Number, default "all", reloads No;
        /// log to the local syslog
        Syslog("syslog"): Bool, default "`false`", reloads Yes;
        /// log to this syslog, such as `udp://host:514`
        RemoteSyslog("remote_syslog"): String, reloads Yes;
        /// begin each line with the time
        Logtime("logtime"): Bool, default "`true`", reloads Yes;
        /// give that time in UTC
        LogtimeUtc("logtime_utc"): Bool, default "`false`", reloads Yes;
        /// add debug lines
        Debug("debug"): Bool, default "`false`", reloads Yes;
        /// log the protocol, with payloads
        Trace("trace"): Bool, default "`false`", reloads Yes;
        /// `trace`, also for the system account
        TraceVerbose("trace_verbose"): Bool, default "`false`", reloads Yes;
        /// `trace`, with headers in place of payloads
        TraceHeaders("trace_headers"): Bool, default "`false`", reloads Yes;
        /// how much of a message a trace shows
        MaxTracedMsgLen("max_traced_msg_len"): Size, default "no limit", reloads Yes;
        /// log every n-th failed attempt to reach another server for the first time
        ConnectErrorReports("connect_error_reports"): Number, default "3600", reloads Yes;
        /// the same after a connection was lost
        ReconnectErrorReports("reconnect_error_reports"): Number, default "1", reloads Yes;
    }
}
