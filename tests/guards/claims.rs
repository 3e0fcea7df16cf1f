//! Every restriction in a JWT or an auth callout's response holds.
