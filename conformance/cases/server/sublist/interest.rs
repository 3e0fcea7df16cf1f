//! Who is interested in what.

use super::world::{Found, Pieces, World, world};
use nats_server::broker::sublist::Watcher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

crate::cases! {
    "server/sublist_test.go",
    library watching_interest => ["TestSublistRegisterInterestNotification"],
    library reverse_match => ["TestSublistReverseMatch", "TestSublistReverseMatchWider"],
    library interest => ["TestSublistHasInterest", "TestSublistHasInterestOverlapping"],
    library interest_is_counted => ["TestSublistNumInterest"],
}

/// Notes whether the interest in a subject has changed.
#[derive(Debug, Default)]
struct Changed(AtomicBool);

impl Watcher for Changed {
    fn changed(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Watches a subject. The result gives the interest if that has changed since its last call.
fn watch<'a>(world: &'a World, subject: &'a str, queue: &'a str) -> impl Fn() -> Option<bool> + 'a {
    let (subject, queue, changed) =
        (subject.as_bytes(), queue.as_bytes(), Arc::new(Changed::default()));
    world.list().watch(subject, queue, Arc::<Changed>::downgrade(&changed));
    move || {
        changed.0.swap(false, Ordering::Relaxed).then(|| world.list().has_exactly(subject, queue))
    }
}

fn watching_interest() {
    let world = world();
    watched_subject(&world);
    watched_among_wildcards(&world);
    watched_queue(&world);
    assert!(world.list().is_empty());
}

fn watched_subject(world: &World) {
    let list = world.list();
    let (watched, other) = (watch(world, "foo", ""), watch(world, "bar", ""));
    let subs = [world.inserted("foo"), world.inserted("foo")];
    assert_eq!(watched(), Some(true));
    let deeper = world.inserted("foo.already.exists");
    assert!(list.remove(&deeper) && list.remove(&subs[0]));
    assert_eq!(watched(), None, "the second is still there");
    assert!(list.remove(&subs[1]));
    assert_eq!((watched(), other()), (Some(false), None));
    // A later watcher starts from the present interest.
    let sub = world.inserted("bar");
    let later = watch(world, "bar", "");
    assert_eq!((other(), later()), (Some(true), None));
    drop(other);
    assert!(list.remove(&sub));
    assert_eq!(later(), Some(false));
}

fn watched_among_wildcards(world: &World) {
    let (watched, wildcard) = (watch(world, "foo", ""), watch(world, "*", ""));
    let mut others = vec![world.inserted("*"), world.inserted(">"), world.inserted_in("foo", "q")];
    assert_eq!((watched(), wildcard()), (None, None), "wildcards and queue groups do not count");
    others.push(world.inserted("foo"));
    others.push(world.inserted("foo"));
    assert_eq!(watched(), Some(true));
    assert_eq!(world.list().remove_batch(&others), 5);
    assert_eq!(watched(), Some(false));
}

fn watched_queue(world: &World) {
    let list = world.list();
    let [first, second, plain] = ["q1", "q2", ""].map(|queue| watch(world, "queue.test", queue));
    let others = [("queue.test", "q3"), ("queue.other", "q1"), ("queue.>", "q1")];
    let others = others.map(|(subject, queue)| world.inserted_in(subject, queue));
    assert_eq!(first(), None);
    let members = [world.inserted_in("queue.test", "q1"), world.inserted_in("queue.test", "q1")];
    assert_eq!((first(), second()), (Some(true), None));
    let other = world.inserted_in("queue.test", "q2");
    assert_eq!((first(), second()), (None, Some(true)));
    assert!(list.remove(&members[0]) && first().is_none());
    assert!(list.remove(&members[1]) && first() == Some(false));
    assert!(list.remove(&other) && second() == Some(false));
    assert_eq!(plain(), None);
    list.remove_batch(&others);
}

fn reverse_match() {
    let world = world();
    let reach = |pattern: &str| {
        let mut pieces = Pieces::default();
        world.list().collect_colliding(pattern.as_bytes(), &mut pieces);
        pieces.found().0
    };
    world.insert_all(&["foo", "bar", "foo.bar", "foo.baz", "foo.bar.baz"]);
    for (pattern, expected) in [
        ("foo", &["foo"][..]),
        ("bar", &["bar"]),
        ("*", &["bar", "foo"]),
        ("baz", &[]),
        ("foo.*", &["foo.bar", "foo.baz"]),
        ("*.*", &["foo.bar", "foo.baz"]),
        ("*.bar", &["foo.bar"]),
        ("*.baz", &["foo.baz"]),
        ("bar.*", &[]),
        ("*.bat", &[]),
        ("foo.>", &["foo.bar", "foo.bar.baz", "foo.baz"]),
        (">", &["bar", "foo", "foo.bar", "foo.bar.baz", "foo.baz"]),
    ] {
        assert_eq!(reach(pattern), expected, "{pattern}");
    }
    world.inserted("uplink.*.*.>");
    assert_eq!(reach("uplink.1.*.*.>"), ["uplink.*.*.>"]);
    assert_eq!(reach("uplink.1.2.3.>"), ["uplink.*.*.>"]);
}

const ASKED: [&str; 4] = ["foo", "foo.bar", "foo.baz", "foo.bar.baz"];

/// Which of [`ASKED`] each pattern matches.
const INTEREST: [(&str, [usize; 4]); 6] = [
    ("foo", [1, 0, 0, 0]),
    ("foo.*", [0, 1, 1, 0]),
    ("foo.>", [0, 1, 1, 1]),
    ("*.>", [0, 1, 1, 1]),
    ("*.bar", [0, 1, 0, 0]),
    ("*", [1, 0, 0, 0]),
];

fn interest() {
    let world = world();
    let asked = || ASKED.map(|subject| usize::from(world.list().has_interest(subject.as_bytes())));
    for (pattern, expected) in INTEREST {
        for queues in [["", ""], ["bar", "baz"]] {
            let [first, second] = queues.map(|queue| world.inserted_in(pattern, queue));
            for sub in [first, second] {
                assert_eq!(asked(), expected, "{pattern} {queues:?}");
                assert!(world.list().remove(&sub));
            }
            assert_eq!(asked(), [0; 4], "{pattern} {queues:?}");
        }
    }
    world.insert_all(&["stream.A.child", "stream.*"]);
    for subject in ["stream.A.child", "stream.A"] {
        assert!(world.list().has_interest(subject.as_bytes()));
        assert_eq!(world.plain(subject).len(), 1);
    }
    // Nobody is a result that is kept, too.
    let hits = world.list().stats().cache_hits;
    assert!((0..5).all(|_| world.cached("nobody") == Found::default()));
    assert_eq!(world.list().stats().cache_hits, hits + 3);
}

fn interest_is_counted() {
    let world = world();
    for (pattern, expected) in INTEREST {
        let check = |plain: usize, members: usize| {
            for (subject, matches) in ASKED.iter().zip(expected) {
                let wanted = (plain * matches, members * matches);
                assert_eq!(world.list().num_interest(subject.as_bytes()), wanted, "{pattern}");
                let (found, groups) = world.cached(subject);
                let queued = groups.iter().map(|(_, members)| members.len()).sum();
                assert_eq!((found.len(), queued), wanted, "{pattern} {subject}");
            }
        };
        let queues = ["", "bar", "baz", "baz"];
        let subs = queues.map(|queue| world.inserted_in(pattern, queue));
        check(1, 3);
        for (left, sub) in [(0, 3), (0, 2), (0, 1), (0, 0)].into_iter().zip(&subs) {
            assert!(world.list().remove(sub));
            check(left.0, left.1);
        }
    }
}
