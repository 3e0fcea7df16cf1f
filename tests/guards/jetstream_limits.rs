//! What an account makes JetStream hold or do counts against limits.
