//! Deliveries take bounded memory, and those that cause others take turns.
