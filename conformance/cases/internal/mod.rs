//! Cases of upstream's `internal/` folder.

mod dn;

crate::collect! {
    dn,
}
