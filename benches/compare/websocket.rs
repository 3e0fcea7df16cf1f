//! A client's side of WebSocket, without compression.

use std::io::{self, Read, Write};
use std::net::TcpStream;

const UPGRADE: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
    Connection: Upgrade\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
    Sec-WebSocket-Version: 13\r\n\r\n";

/// Reads and writes the payloads of frames.
pub struct Websocket {
    pub socket: TcpStream,
    /// What has arrived of the next frame's header.
    header: Vec<u8>,
    /// Bytes of the current frame's payload that are still to come.
    left: usize,
}

impl Websocket {
    pub fn open(mut socket: TcpStream) -> io::Result<Websocket> {
        socket.write_all(UPGRADE)?;
        let (mut answer, mut byte) = (Vec::new(), [0]);
        while !answer.ends_with(b"\r\n\r\n") {
            socket.read_exact(&mut byte)?;
            answer.extend(byte);
        }
        if !answer.starts_with(b"HTTP/1.1 101") {
            return Err(io::Error::other(answer.escape_ascii().to_string()));
        }
        Ok(Websocket { socket, header: Vec::new(), left: 0 })
    }

    /// Moves the payloads in `bytes` to its front, and returns their length.
    fn unframe(&mut self, bytes: &mut [u8]) -> usize {
        let (mut at, mut kept) = (0, 0);
        while at < bytes.len() {
            if self.left > 0 {
                let count = self.left.min(bytes.len() - at);
                bytes.copy_within(at..at + count, kept);
                (at, kept, self.left) = (at + count, kept + count, self.left - count);
                continue;
            }
            self.header.push(bytes[at]);
            at += 1;
            let length = match self.header[..] {
                [_, 0..126] => &self.header[1..],
                [_, 126, _, _] | [_, 127, _, _, _, _, _, _, _, _] => &self.header[2..],
                _ => continue,
            };
            self.left = length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            self.header.clear();
        }
        kept
    }
}

impl Read for Websocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.socket.read(into)?;
            let kept = self.unframe(&mut into[..count]);
            if count == 0 || kept > 0 {
                return Ok(kept);
            }
        }
    }
}

impl Write for Websocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const MASK: u8 = 0x5a;
        let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        let mut frame = match length.to_be_bytes() {
            [0, low @ 0..126] => vec![0x82, 0x80 | low],
            [high, low] => vec![0x82, 0x80 | 126, high, low],
        };
        frame.extend([MASK; 4]);
        frame.extend(bytes[..length.into()].iter().map(|byte| byte ^ MASK));
        self.socket.write_all(&frame)?;
        Ok(length.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
