//! Codecs for protocols and formats. They turn bytes into values and know no sockets, no clock and
//! no configuration.

pub(crate) mod ack;
pub(crate) mod author;
pub mod connect;
pub mod headers;
pub mod info;
pub mod line;
pub(crate) mod mark;
pub mod mqtt;
pub mod parser;
pub mod peer;
pub mod proxy_proto;
pub mod s2;
pub mod server_info;
pub mod subject;
pub mod transform;
pub mod websocket;
pub mod x509;
