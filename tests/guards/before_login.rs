//! A connection that has not logged in costs little, and cannot stop the server.
