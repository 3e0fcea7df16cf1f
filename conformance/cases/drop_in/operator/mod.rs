//! What an operator meets: containers, certificates, web servers, JWTs, files and monitoring.

mod certificates;
mod claims;
mod container;
mod files;
mod monitoring;
mod web;

crate::collect! {
    certificates,
    claims,
    container,
    files,
    monitoring,
    web,
}
