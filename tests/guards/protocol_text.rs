//! Text of a client never becomes protocol, and never closes a link between servers.
