//! The keys of the blocks about WebSocket, MQTT and the monitoring port.

keys! {
    /// `websocket {}`.
    enum Websocket in "websocket" {
        /// `host` and `port` in one
        Listen("listen"): Address, default "off", reloads No;
        /// the address that clients connect to
        Host("host", "net"): String, default "`0.0.0.0`", reloads No;
        /// the port that they connect to
        Port("port"): Number, default "off", reloads No;
        /// the `host:port` that they are told in place of the real one
        Advertise("advertise"): String, reloads No;
        /// TLS. A reload can change it, but not add or remove it
        Tls("tls"): Block(Tls), default "required", reloads Partly;
        /// run without `tls`
        NoTls("no_tls"): Bool, default "`false`", reloads No;
        /// credentials for these clients alone
        Authorization("authorization", "authentication"):
            Block(ListenerAuthorization), default "the server's", reloads No;
        /// the user of clients without credentials
        NoAuthUser("no_auth_user"): String, default "the server's", reloads No;
        /// a browser's `Origin` must be the host that it connects to
        SameOrigin("same_origin"): Bool, default "`false`", reloads No;
        /// the origins that may connect, such as `"https://example.com"`
        AllowedOrigins(
            "allowed_origins", "allowed_origin", "allow_origins", "allow_origin", "origins",
            "origin"
        ): Strings, default "all", reloads No;
        /// the name of a cookie that holds the user's JWT
        JwtCookie("jwt_cookie"): String, reloads No;
        /// the same for the user's name
        UserCookie("user_cookie"): String, reloads No;
        /// the same for the password
        PassCookie("pass_cookie"): String, reloads No;
        /// the same for the token
        TokenCookie("token_cookie"): String, reloads No;
        /// compress for clients that ask for it
        Compression("compression", "compress"): Bool, default "`false`", reloads No;
        /// the time for TLS and the HTTP request
        HandshakeTimeout("handshake_timeout"): Duration, default "`\"30s\"`", reloads No;
        /// time between PINGs
        PingInterval("ping_interval"): Duration, default "the server's", reloads No;
        /// HTTP headers to add to the handshake's response
        Headers("headers"): Map, reloads No;
    }

    /// `mqtt {}`.
    enum Mqtt in "mqtt" {
        /// `host` and `port` in one
        Listen("listen"): Address, default "off", reloads No;
        /// the address that clients connect to
        Host("host", "net"): String, default "`0.0.0.0`", reloads No;
        /// the port that they connect to
        Port("port"): Number, default "off", reloads No;
        /// TLS. A reload can change it, but not add or remove it
        Tls("tls"): Block(Tls), reloads Partly;
        /// credentials for these clients alone
        Authorization("authorization", "authentication"):
            Block(ListenerAuthorization), default "the server's", reloads No;
        /// the user of clients without credentials
        NoAuthUser("no_auth_user"): String, default "the server's", reloads No;
        /// the wait before an unconfirmed message is sent again, in MQTT 3.1.1 and shared
        /// subscriptions
        AckWait("ack_wait", "ackwait"): Duration, default "`\"30s\"`", reloads Yes;
        /// messages that a client may leave unconfirmed, up to 65535
        MaxAckPending("max_ack_pending", "max_pending", "max_inflight"):
            Number, default "1024", reloads Yes;
        /// how long the server waits for JetStream
        JsApiTimeout("js_api_timeout", "api_timeout"): Duration, default "`\"5s\"`", reloads No;
        /// the JetStream domain that holds the streams
        JsDomain("js_domain"): String, reloads No;
        /// replicas of new streams and their consumers. Without it, existing streams are scaled up as the cluster grows
        StreamReplicas("stream_replicas"):
            Number, default "one for each server, up to 3", reloads Yes;
        /// ignored with a warning, as upstream
        ConsumerReplicas("consumer_replicas"): Number, reloads Yes;
        /// keep the state of new consumers in memory
        ConsumerMemoryStorage("consumer_memory_storage"): Bool, default "`false`", reloads Yes;
        /// when the consumers of clients that are away are removed
        ConsumerInactiveThreshold("consumer_inactive_threshold", "consumer_auto_cleanup"):
            Duration, default "never", reloads Yes;
        /// refuse messages with QoS 2
        RejectQos2Publish("reject_qos2_publish"): Bool, default "`false`", reloads No;
        /// grant QoS 1 where clients ask for QoS 2
        DowngradeQos2Subscribe("downgrade_qos2_subscribe"): Bool, default "`false`", reloads No;
        /// The longest keep-alive of MQTT 5 clients
        MaxKeepAlive("max_keep_alive"): Duration, default "no limit", reloads Yes, OnlyHere;
        /// How long a session of MQTT 5 may outlive its connection
        MaxSessionExpiry("max_session_expiry"): Duration, default "no limit", reloads Yes, OnlyHere;
        /// Where MQTT 5 clients are sent in lame duck mode
        ServerReference("server_reference"): String, reloads Yes, OnlyHere;
        /// `$share/` begins a shared subscription in MQTT 3.1.1, too
        V3SharedSubscriptions("v3_shared_subscriptions"):
            Bool, default "`false`", reloads No, OnlyHere;
    }

    /// `authorization {}` in `websocket` and `mqtt`.
    enum ListenerAuthorization in "listener authorization" {
        /// the name of the only user
        User("user", "username"): String, reloads No;
        /// its password
        Password("password", "pass"): String, reloads No;
        /// a token, in place of both
        Token("token"): String, reloads No;
        /// seconds that a client has to log in; a duration counts as 1 s
        Timeout("timeout"): Number, default "the server's", reloads No;
    }

    /// `http_authorization {}`.
    enum HttpAuthorization in "http_authorization" {
        /// The name for `Authorization: Basic`
        User("user", "username"): String, reloads Yes, OnlyHere;
        /// Its password, in clear text or as a bcrypt hash
        Password("password", "pass"): String, reloads Yes, OnlyHere;
        /// The token for `Authorization: Bearer`, in clear text or as a bcrypt hash
        Token("token"): String, reloads Yes, OnlyHere;
        /// With `https`, demand a certificate from the `ca_file` of `tls`
        Verify("verify"): Bool, default "`false`", reloads Yes, OnlyHere;
    }

    /// `console {}`.
    enum Console in "console" {
        /// Users may log in; needs `https`, `http` on a loopback address, or `plain_http`
        Login("login"): Bool, default "`false`", reloads Yes, OnlyHere;
        /// Allow `login` over `http` on any address, as in a container or behind a proxy with TLS.
        /// The flag `--console_login` sets both
        PlainHttp("plain_http"): Bool, default "`false`", reloads Yes, OnlyHere;
        /// The origins under which a proxy, or a host name over `http`, serves the console; no wildcards
        AllowedOrigins("allowed_origins"): Strings, reloads Yes, OnlyHere;
    }
}
