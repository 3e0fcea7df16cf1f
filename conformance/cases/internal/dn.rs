//! Distinguished names: as users are written in the configuration.

use nats_server::auth::dn::Dn;

crate::cases! {
    "internal/ldap/dn_test.go",
    library names_are_parsed => ["TestSuccessfulDNParsing"],
    library what_is_no_name => ["TestErrorDNParsing"],
    library names_are_compared => ["TestDNEqual"],
    library order_has_no_meaning_to_some => ["TestDNReverseMatchDuplicates"],
    not_applicable "TestDNAncestor" => "It is about a Go function that the server never calls",
}

fn dn(text: &str) -> Dn {
    Dn::parse(text).unwrap_or_else(|| panic!("{text:?}"))
}

fn names_are_parsed() {
    for (text, sets) in [
        ("", &[][..]),
        (
            "cn=Jim\\2C \\22Hasse Hö\\22 Hansson!,dc=dummy,dc=com",
            &[&[("cn", "Jim, \"Hasse Hö\" Hansson!")][..], &[("dc", "dummy")], &[("dc", "com")]],
        ),
        (
            "OU=Sales+CN=J. Smith,DC=example",
            &[&[("OU", "Sales"), ("CN", "J. Smith")], &[("DC", "example")]],
        ),
        ("  CN  =  Lu\\C4\\8Di\\C4\\87  ", &[&[("CN", "Lučić")]]),
        ("   A   =   1   ,   B   =   2   ", &[&[("A", "1")], &[("B", "2")]]),
        ("   A   =   1   +   B   =   2   ", &[&[("A", "1"), ("B", "2")]]),
        (
            r"   \ \ A\ \    =   \ \ 1\ \    ,   \ \ B\ \    =   \ \ 2\ \    ",
            &[&[("  A  ", "  1  ")], &[("  B  ", "  2  ")]],
        ),
        (
            r"   \ \ A\ \    =   \ \ 1\ \    +   \ \ B\ \    =   \ \ 2\ \    ",
            &[&[("  A  ", "  1  "), ("  B  ", "  2  ")]],
        ),
    ] {
        let own = |(kind, value): &(&str, &str)| ((*kind).to_owned(), (*value).to_owned());
        let sets: Vec<Vec<_>> = sets.iter().map(|set| set.iter().map(own).collect()).collect();
        assert_eq!(dn(text).rdns(), sets, "{text:?}");
    }
}

fn what_is_no_name() {
    for text in [
        "*",
        r"cn=Jim\0Test",
        r"cn=Jim\0",
        "DC=example,=net",
        "test,DC=example,DC=com",
        "=test,DC=example,DC=com",
    ] {
        assert_eq!(Dn::parse(text), None, "{text:?}");
    }
}

fn names_are_compared() {
    for (a, b, same) in [
        ("", "", true),
        ("o=A", "o=A", true),
        ("o=A", "o=B", false),
        ("o=A,o=B", "o=A,o=B", true),
        ("o=A,o=B", "o=A,o=C", false),
        ("o=A+o=B", "o=A+o=B", true),
        ("o=A+o=B", "o=A+o=C", false),
        // Types have no case, values have.
        ("o=A+o=B", "o=A+O=B", true),
        ("o=a", "O=A", false),
        ("o=a+o=B", "O=A+O=B", false),
        // A set has no order, but a size.
        ("o=A+o=B", "O=B+o=A", true),
        ("o=A+o=B", "O=B+o=A+O=B", false),
        ("o=A+o=B", "O=B+o=A+O=C", false),
        ("o=A+o=B+o=C", "O=B+o=A", false),
        ("cn=John Doe, ou=People, dc=sun.com", "cn=John Doe,ou=People,dc=sun.com", true),
        ("cn=John Doe, ou=People, dc=sun.com", "cn=John  Doe, ou=People, dc=sun.com", false),
    ] {
        assert_eq!(dn(a).equals(&dn(b)), same, "{a:?} {b:?}");
        assert_eq!(dn(b).equals(&dn(a)), same, "{b:?} {a:?}");
    }
}

fn order_has_no_meaning_to_some() {
    let (a, b) = (dn("CN=Alice,CN=Alice,O=NATS"), dn("CN=Alice,O=NATS,OU=Users"));
    assert!(!a.equals_reordered(&b) && !b.equals_reordered(&a));
    assert!(a.equals_reordered(&dn("O=NATS,CN=Alice,CN=Alice")));
}
