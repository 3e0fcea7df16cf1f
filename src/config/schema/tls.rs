//! The keys of the blocks about TLS and OCSP.

keys! {
    /// `tls {}`, wherever it stands.
    enum Tls in "tls" {
        /// the certificate with its chain, in PEM
        CertFile("cert_file"): Path, reloads Yes;
        /// its private key
        KeyFile("key_file"): Path, reloads Yes;
        /// several certificates, in place of those two keys
        Certs("certs", "certificates"): ListOfBlocks(Certificate), reloads Yes;
        /// the authorities that the other side's certificate must come from
        CaFile("ca_file"): Path, default "the system's", reloads Yes;
        /// demand a certificate from whoever connects; always on for routes and gateways
        Verify("verify"): Bool, default "`false`", reloads Yes;
        /// `verify`, and take the user from the certificate. Needs a restart at the top level and
        /// in `websocket` and `mqtt`
        VerifyAndMap("verify_and_map"): Bool, default "`false`", reloads Partly;
        /// in `cluster` and `gateway`: the certificate must name the host of a known URL
        VerifyCertAndCheckKnownUrls("verify_cert_and_check_known_urls"):
            Bool, default "`false`", reloads Yes;
        /// accept only these keys, each the SHA-256 of a SubjectPublicKeyInfo in hex. Needs a
        /// restart in `websocket` and `mqtt`
        PinnedCerts("pinned_certs"): List, default "all", reloads Partly;
        /// do not check the certificate of a server that this one connects to
        Insecure("insecure"): Bool, default "`false`", reloads Yes;
        /// ask whether the other side's certificate is revoked
        OcspPeer("ocsp_peer"): Bool | Block(OcspPeer), default "`false`", reloads Yes;
        /// the time for a handshake. Needs a restart in `gateway`, its `gateways`, `mqtt` and the
        /// listener of `leafnodes`
        Timeout("timeout"): Seconds, default "2", reloads Partly;
        /// for clients and leaf nodes: TLS comes before INFO. A duration, or `auto` for 50 ms, is
        /// the wait before INFO is sent anyway
        HandshakeFirst("handshake_first", "first", "immediate"):
            Bool | Duration, default "`false`", reloads Yes;
        /// most handshakes of clients per second; counts only at the top level
        ConnectionRateLimit("connection_rate_limit"): Number, default "no limit", reloads No;
        /// the oldest version of TLS: `"1.2"` or `"1.3"`
        MinVersion("min_version"): String, default "`\"1.2\"`", reloads Yes;
        /// suites for TLS 1.2; `nats-server --help_tls` lists them
        CipherSuites("cipher_suites"): List, default "the secure ones", reloads Yes;
        /// let `cipher_suites` name weak ones
        AllowInsecureCipherSuites("allow_insecure_cipher_suites"):
            Bool, default "`false`", reloads Yes;
        /// groups for the key exchange; `--help_tls` lists them too
        CurvePreferences("curve_preferences"): List, default "all supported", reloads Yes;
        /// Windows' certificate store; always an error
        CertStore("cert_store"): String, reloads No, NotSupported;
        /// A certificate in that store; the server does not start
        CertMatch("cert_match"): String, reloads No, NotSupported;
        /// The field that `cert_match` compares; ignored
        CertMatchBy("cert_match_by"): String, reloads No, NotSupported;
        /// Pass over expired certificates in that store; ignored
        CertMatchSkipInvalid("cert_match_skip_invalid"): Bool, reloads No, NotSupported;
        /// Authorities in that store; ignored
        CaCertsMatch("ca_certs_match"): Strings, reloads No, NotSupported;
    }

    /// An entry of `certs`.
    enum Certificate in "certificate" {
        /// a certificate with its chain
        CertFile("cert_file"): Path, default "required", reloads Yes;
        /// its private key
        KeyFile("key_file"): Path, default "required", reloads Yes;
    }

    /// `ocsp {}`.
    enum Ocsp in "ocsp" {
        /// `auto` staples if the certificate demands it; `must` too, and refuses a revoked one;
        /// `always` does so for every certificate; `never`
        Mode("mode"): String, default "`auto`", reloads Yes;
        /// the responder to ask
        Url("url"): String, default "the certificate's", reloads Yes;
        /// always an error, as upstream; use `url`
        Urls("urls"): List, reloads No;
    }

    /// `ocsp_peer {}`.
    enum OcspPeer in "ocsp_peer" {
        /// turn the check on
        Verify("verify"): Bool, default "`false`", reloads Yes;
        /// how long to wait for the responder
        CaTimeout("ca_timeout"): Seconds, default "2", reloads Yes;
        /// how far the responder's clock may be off
        AllowedClockskew("allowed_clockskew"): Seconds, default "30", reloads Yes;
        /// how long a response without an end is valid
        CacheTtlWhenNextUpdateUnset("cache_ttl_when_next_update_unset"):
            Seconds, default "3600", reloads Yes;
        /// accept a certificate that the responder does not know
        UnknownIsGood("unknown_is_good"): Bool, default "`false`", reloads Yes;
        /// accept a certificate if the responder does not answer
        AllowWhenCaUnreachable("allow_when_ca_unreachable"): Bool, default "`false`", reloads Yes;
        /// log a failed check, and accept the connection
        WarnOnly("warn_only"): Bool, default "`false`", reloads Yes;
    }

    /// `ocsp_cache {}`.
    enum OcspCache in "ocsp_cache" {
        /// `local` keeps responses in a file; `none` keeps none
        Type("type"): String, default "`local`", reloads Yes;
        /// the directory of that file
        LocalStore("local_store"): Path, default "`_rc_`", reloads Yes;
        /// time between writes of the file
        SaveInterval("save_interval"): Seconds, default "300", reloads Yes;
        /// keep a revocation after its response has expired
        PreserveRevoked("preserve_revoked"): Bool, default "`false`", reloads Yes;
    }
}
