//! JetStream's meta layer: placement, moves, accounts and domains, in clusters, super-clusters and over leaf
//! nodes.

mod absences;
mod accounts;
mod assets;
mod documents;
mod domains;
mod extension;
mod gateways;
mod loads;
mod mixed;
mod moves;
mod outages;
mod placement;
mod purge;
mod releases;
mod resolvers;
mod scaling;
mod setbacks;
mod sites;
mod spokes;
mod table;
mod tiers;

crate::collect! {
    absences,
    accounts,
    documents,
    domains,
    extension,
    gateways,
    loads,
    mixed,
    moves,
    outages,
    placement,
    purge,
    releases,
    resolvers,
    scaling,
    setbacks,
    spokes,
    table,
    tiers,
}
