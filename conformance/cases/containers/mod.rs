//! What only a network of real hosts shows of a server: peers that vanish, a process that is frozen
//! or killed, an image with nothing else in it. These cases need a Docker engine; see
//! conformance/README.md.

mod helm;
mod image;
mod life;
mod limits;
mod names;
mod seeds;
mod vanished;

crate::collect! {
    helm,
    image,
    life,
    limits,
    names,
    seeds,
    vanished,
}
