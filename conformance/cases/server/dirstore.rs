//! The cases of `server/dirstore_test.go`: a directory of account JWTs.

use crate::cases::jwt::{Account, Operator, now};
use nats_server::base::Env;
use nats_server::config::operator::DirResolver;
use nats_server::operator::resolver::directory::Directory;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

crate::cases! {
    "server/dirstore_test.go",
    library files_by_key => ["TestUnshardedDirStoreWriteAndReadonly", "TestCreateMakesDir", "TestDirStoreInaccessibleParent"],
    library a_newer_jwt_wins => ["TestMergeOnlyOnNewer"],
    library expired_files_go => ["TestExpiration", "TestExpirationUpdate", "TestTTL"],
    library a_full_directory => ["TestLimitNoEvict"],
    library a_cache_forgets_the_oldest => ["TestLimit", "TestLru", "TestLruLoad"],
    library a_cache_of_two_among_many => ["TestLruVolume"],
    library directories_pass_on_what_is_new => ["TestNotificationOnPack", "TestNotificationOnPackWalk"],
    library changes_on_disk => ["TestReload"],
    library removed_or_renamed => ["TestRemove"],
    not_applicable "TestShardedDirStoreWriteAndReadonly" => "folders per key are for programs that use the Go library; the server never makes them",
    not_applicable "TestShardedDirStorePackMerge" => "folders per key are for programs that use the Go library; the server never makes them",
    not_applicable "TestShardedToUnsharedDirStorePackMerge" => "folders per key are for programs that use the Go library; the server never makes them",
    not_applicable "TestNoCreateRequiresDir" => "a mode for programs that use the Go library; the server always creates the directory",
}

struct Case {
    env: Env,
    operator: Operator,
    options: DirResolver,
    directory: Directory,
}

impl Case {
    fn new(options: DirResolver) -> Self {
        let env = Env::simulated(1);
        let options = DirResolver { dir: "/some/where/jwt".to_owned(), ..options };
        let directory = Directory::open(&env, &options).unwrap();
        Self { env, operator: Operator::new(), options, directory }
    }

    fn account(&self) -> Account {
        self.operator.account(json!({}))
    }

    fn save(&self, account: &Account) -> Result<bool, String> {
        let saved = self.directory.save(&self.env, &account.key(), &account.jwt);
        saved.map_err(|e| e.to_string())
    }

    fn has(&self, account: &Account) -> bool {
        self.directory.load(&self.env, &account.key()).is_ok_and(|jwt| jwt == account.jwt)
    }

    fn file(&self, account: &Account) -> PathBuf {
        Path::new(&self.options.dir).join(format!("{}.jwt", account.key()))
    }

    fn files(&self) -> usize {
        self.env.fs().read_dir(Path::new(&self.options.dir)).unwrap().len()
    }
}

fn full() -> DirResolver {
    DirResolver { full: true, ..DirResolver::default() }
}

fn files_by_key() {
    let case = Case::new(full());
    let (one, other) = (case.account(), case.account());
    assert_eq!(
        (case.save(&one), case.save(&one), case.save(&other)),
        (Ok(true), Ok(false), Ok(true))
    );
    assert!(case.has(&one) && case.has(&other) && !case.has(&case.account()));
    assert_eq!(case.env.fs().read_to_string(&case.file(&one)).unwrap(), one.jwt);
    for name in ["", "../../etc/passwd", "A"] {
        assert!(case.directory.load(&case.env, name).is_err(), "{name}");
        assert!(case.directory.save(&case.env, name, "x").is_err(), "{name}");
    }
    assert!(case.directory.save(&case.env, &one.key(), "").is_err());
    // The parent is a file.
    let options = DirResolver { dir: "/dev/null/jwt".to_owned(), ..full() };
    assert!(Directory::open(&Env::os(), &options).is_err());
}

fn a_newer_jwt_wins() {
    let case = Case::new(full());
    let account = case.account();
    let issued = |at: i64| case.operator.sign(&account, json!({"iat": at}));
    let (old, new) = (issued(now() - 10), issued(now()));
    let merge = |jwt: &str| {
        case.directory.save_if_newer(&case.env, &account.key(), jwt).map_err(|e| e.to_string())
    };
    assert_eq!((merge(&old), merge(&new), merge(&old)), (Ok(true), Ok(true), Ok(false)));
    assert_eq!(case.directory.load(&case.env, &account.key()).unwrap(), new);
    let foreign = merge(&case.account().jwt).unwrap_err();
    assert_eq!(foreign, "jwt subject nkey and provided nkey do not match");
}

fn expired_files_go() {
    let case = Case::new(full());
    let seconds = case.env.clock().wall_ns() / 1_000_000_000;
    let expiring = |at: i64| case.operator.account(json!({"exp": at}));
    let (lasting, later, mut expired) =
        (expiring(0), expiring(seconds + 1000), expiring(seconds - 1));
    for account in [&lasting, &later, &expired] {
        case.save(account).unwrap();
    }
    // Lists leave it out even before.
    assert_eq!(case.directory.all(&case.env).len(), 2);
    let hash = case.directory.hash();
    case.directory.expire(&case.env);
    assert!(case.has(&lasting) && case.has(&later) && !case.has(&expired));
    assert_ne!(case.directory.hash(), hash);
    case.save(&expired).unwrap();
    expired.jwt = case.operator.sign(&expired, json!({"exp": seconds + 1000}));
    case.save(&expired).unwrap();
    case.directory.expire(&case.env);
    assert!(case.has(&expired), "it was renewed in time");
    for (ttl, left) in [(Duration::from_nanos(1), 0), (Duration::from_secs(1000), 1)] {
        let case = Case::new(DirResolver { ttl: Some(ttl), ..DirResolver::default() });
        case.save(&case.account()).unwrap();
        std::thread::yield_now();
        case.directory.expire(&case.env);
        assert_eq!(case.files(), left, "{ttl:?}");
    }
}

fn a_full_directory() {
    let case = Case::new(DirResolver { limit: Some(2), ..full() });
    let mut accounts = [case.account(), case.account()];
    accounts.iter().for_each(|account| assert_eq!(case.save(account), Ok(true)));
    assert_eq!(case.save(&case.account()), Err("jwt store is full".to_owned()));
    // A known account may change.
    accounts[0].jwt = case.operator.sign(&accounts[0], json!({"name": "changed"}));
    assert_eq!(case.save(&accounts[0]), Ok(true));
    assert!(accounts.iter().all(|account| case.has(account)));
}

fn a_cache_forgets_the_oldest() {
    let case = Case::new(DirResolver { limit: Some(2), ..DirResolver::default() });
    let accounts = [case.account(), case.account(), case.account()];
    accounts[..2].iter().for_each(|account| assert_eq!(case.save(account), Ok(true)));
    assert!(case.has(&accounts[0]), "used later than the second");
    assert_eq!(case.save(&accounts[2]), Ok(true));
    let left = accounts.each_ref().map(|account| case.has(account));
    assert_eq!((left, case.files()), ([true, false, true], 2));
}

fn changes_on_disk() {
    let case = Case::new(full());
    let accounts = [case.account(), case.account(), case.account()];
    accounts[..2].iter().for_each(|account| assert_eq!(case.save(account), Ok(true)));
    let before = case.directory.hash();
    let reload = || case.directory.reload(&case.env).unwrap().into_iter().collect::<Vec<_>>();
    assert_eq!(reload(), [""; 0]);
    case.env.fs().write(&case.file(&accounts[2]), accounts[2].jwt.as_bytes(), 0o600).unwrap();
    assert_eq!(reload(), [accounts[2].key()]);
    assert_ne!(case.directory.hash(), before);
    case.env.fs().remove_file(&case.file(&accounts[2])).unwrap();
    assert_eq!(reload(), [accounts[2].key()]);
    assert_eq!(case.directory.hash(), before);
}

fn removed_or_renamed() {
    for (hard, left) in [(false, 1), (true, 0)] {
        let options = DirResolver { allow_delete: true, hard_delete: hard, ..full() };
        let case = Case::new(options);
        let account = case.account();
        case.save(&account).unwrap();
        let delete = || case.directory.delete(&case.env, &account.key()).unwrap();
        assert_eq!((delete(), delete(), case.files()), (true, false, left));
        assert!(!case.has(&account) && case.directory.all(&case.env).is_empty());
    }
    let case = Case::new(full());
    let account = case.account();
    case.save(&account).unwrap();
    assert!(case.directory.delete(&case.env, &account.key()).is_err() && case.has(&account));
}

fn a_cache_of_two_among_many() {
    let case = Case::new(DirResolver { limit: Some(2), ..DirResolver::default() });
    let accounts: Vec<_> = (0..100).map(|_| case.account()).collect();
    for (at, account) in accounts.iter().enumerate() {
        case.save(account).unwrap();
        let newest = &accounts[at.saturating_sub(1)..=at];
        assert_eq!(case.files(), newest.len());
        assert!(newest.iter().all(|account| case.env.fs().read(&case.file(account)).is_ok()));
    }
}

/// Each JWT is reported as a change once, and equal contents have equal hashes.
fn directories_pass_on_what_is_new() {
    let cases = [(); 4].map(|()| Case::new(full()));
    for round in 1..=3 {
        for _ in 0..4 {
            assert_eq!(cases[0].save(&cases[0].account()), Ok(true));
        }
        for (from, to) in cases.iter().zip(&cases[1..]) {
            let pack = from.directory.all(&from.env);
            let is_new = |(name, jwt): &&(String, String)| {
                to.directory.save_if_newer(&to.env, name, jwt).unwrap()
            };
            assert_ne!(to.directory.hash(), from.directory.hash());
            for changes in [4, 0] {
                assert_eq!(pack.iter().filter(is_new).count(), changes);
            }
            assert_eq!((to.files(), to.directory.hash()), (4 * round, from.directory.hash()));
        }
    }
}
