//! JetStream's meta layer: placement, moves, accounts and domains, in clusters, super-clusters and over leaf
//! nodes.

mod absences;
mod accounts;
mod assets;
mod domains;
mod extension;
mod gateways;
mod mixed;
mod moves;
mod outages;
mod placement;
mod scaling;
mod sites;
mod spokes;
mod table;
mod tiers;

crate::collect! {
    absences,
    accounts,
    domains,
    extension,
    gateways,
    mixed,
    moves,
    outages,
    placement,
    scaling,
    spokes,
    table,
    tiers,
}
