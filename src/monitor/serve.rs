//! Accepting HTTP clients.

use super::body::Body;
use super::guard::Refused;
use super::query::Query;
use super::reply::Reply;
use super::request_line::TOO_LARGE;
use super::transport::{HEAD_TIMEOUT, Transport};
use super::{Monitor, healthz, router};
use crate::base::net::{Listener, Stream};
use crate::base::tasks::TaskScope;
use crate::tls::session::TlsSession;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version, header};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// Wait after a failed accept.
const ACCEPT_WAIT: Duration = Duration::from_millis(100);

/// The kinds of HTTP listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Monitoring.
    Http,
    /// Monitoring over TLS.
    Https,
    /// Profiles.
    Profiling,
}

impl Monitor {
    /// Samples CPU usage periodically. Returns if CPU time is unavailable.
    pub async fn watch_usage(&self) {
        self.usage.watch(&self.ctx.hub.env).await;
    }

    /// Serves HTTP clients until `tasks` are cancelled; their connections
    /// are tasks of that scope too.
    pub async fn serve(self: Arc<Self>, listener: Listener, port: Port, tasks: TaskScope) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let monitor = self.clone();
                    tasks.spawn_abortable(
                        async move { monitor.connection(stream, peer, port).await },
                    );
                }
                Err(e) => {
                    self.ctx.hub.log.error(format_args!("monitoring: Accept error: {e}"));
                    self.clock().sleep(ACCEPT_WAIT).await;
                }
            }
        }
    }

    async fn connection(self: Arc<Self>, stream: Stream, peer: SocketAddr, port: Port) {
        // Between requests nobody else would notice that a client is gone. One for which this cannot
        // be set is gone already.
        if stream.keep_alive().is_err() {
            return;
        }
        let tls = if port == Port::Https {
            let Some(tls) = self.handshake(&stream, peer).await else { return };
            Some(tls)
        } else {
            None
        };
        // Idle connections have no deadline, and must not take the descriptors of clients.
        let kept = self.kept.clone().try_acquire_owned();
        let heads = Arc::new(AtomicU64::new(0));
        let transport = Transport::new(stream, tls, self.clock().clone(), heads.clone());
        let (login, mut logins) = mpsc::channel(1);
        let monitor = self.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            heads.fetch_add(1, Ordering::Relaxed);
            let (monitor, login) = (monitor.clone(), login.clone());
            async move {
                let (head, _) = request.into_parts();
                let address = peer.ip().to_string();
                let admitted = monitor.admit(&head.headers, port, &address).await;
                if admitted == Err(Refused::Busy) {
                    let text = "503 Service Unavailable: too many secrets wait to be checked\n";
                    return Ok(monitor.dated(Reply::text(StatusCode::SERVICE_UNAVAILABLE, text)));
                }
                if let Err(refused) = admitted {
                    monitor.report(refused, peer);
                }
                if port == Port::Profiling && admitted.is_ok() {
                    return Ok(monitor.dated(monitor.pprof(&head.uri).await));
                }
                if admitted.is_ok() && monitor.is_login(&head) {
                    // The connection leaves hyper, and gets its response from its next owner.
                    let _ = login.try_send(head);
                    return std::future::pending().await;
                }
                let query = || Query::parse(head.uri.query().unwrap_or(""));
                let semaphore = match head.uri.path().ends_with("/healthz") {
                    true if healthz::is_quick(&monitor, &query()) => {
                        return Ok(monitor.answer(&head, admitted.is_ok()));
                    }
                    true => &monitor.health_checks,
                    false => &monitor.answers,
                };
                // Listing many connections is slow; keep it off the threads that deliver messages.
                let answering = monitor.clone();
                let answer = move || answering.answer(&head, admitted.is_ok());
                let answer =
                    semaphore.run(monitor.clock(), &monitor.ctx.tasks, &[&address], answer).await;
                answer.ok().flatten().ok_or(io::Error::other("it got no turn, or panicked"))
            }
        });
        let mut serving = http1::Builder::new()
            .auto_date_header(false)
            .keep_alive(kept.is_ok())
            // Match Go's header case, since some tools compare names literally.
            .title_case_headers(true)
            .header_read_timeout(None)
            .serve_connection(TokioIo::new(transport), service);
        let head = tokio::select! {
            biased;
            // Disconnects and malformed requests are not logged; hyper sends the error response.
            _ = &mut serving => return,
            Some(head) = logins.recv() => head,
        };
        self.hand_over(serving.into_parts().io.into_inner().into_inner(), peer, &head);
    }

    /// Logs wrong credentials, at most once a second for each address.
    fn report(&self, refused: Refused, peer: SocketAddr) {
        let line = format!("monitoring: authentication error from {}", peer.ip());
        if refused == Refused::Wrong && self.ctx.first_in_a_while(&line) {
            self.ctx.hub.log.error(format_args!("{line}"));
        }
    }

    /// Does the TLS handshake with the current certificates.
    async fn handshake(&self, stream: &Stream, peer: SocketAddr) -> Option<TlsSession> {
        let config = self.ctx.settings.load().monitor_tls()?;
        let session = TlsSession::accept(config, &[]).ok()?;
        let done = self.clock().timeout(HEAD_TIMEOUT, session.handshake(stream)).await;
        match done {
            Some(Ok(())) => Some(session),
            Some(Err(e)) if self.ctx.may_log_stranger() => {
                self.ctx
                    .hub
                    .log
                    .error(format_args!("monitoring: TLS handshake error from {peer}: {e}"));
                None
            }
            _ => None,
        }
    }

    fn answer(&self, request: &Parts, admitted: bool) -> Response<Body> {
        let uri = &request.uri;
        let headers = &request.headers;
        let hosts = headers.get_all(header::HOST).iter().count();
        let reply = match hosts {
            _ if headers.contains_key(TOO_LARGE) => Reply::too_large(),
            0 if request.version == Version::HTTP_11 => {
                Reply::bad_request("400 Bad Request: missing required Host header")
            }
            2.. => Reply::bad_request("400 Bad Request"),
            _ if !admitted => Reply::unauthorized(),
            _ => router::route(self, &request.method, uri.path(), uri.query().unwrap_or("")),
        };
        self.dated(reply.encoded_for(headers))
    }

    fn dated(&self, reply: Reply) -> Response<Body> {
        let now = Timestamp::from_nanosecond(i128::from(self.clock().wall_ns()));
        let now = now.unwrap_or(Timestamp::UNIX_EPOCH);
        reply.into_response(&now.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string())
    }
}
