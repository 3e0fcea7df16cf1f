use super::*;
use crate::base::Rng;
use crate::base::fs::{CrashFs, Fault, MemFs};
use crate::base::tally::Tally;

fn deferring(disk: Arc<dyn Fs>, budget: &Arc<Tally>) -> WriteBehind {
    let fs = WriteBehind::new(disk);
    fs.set_writer(budget.reserve(), |_| ());
    fs.defer(true);
    fs
}

fn create(fs: &dyn Fs, path: &str) -> Box<dyn File> {
    let mode = OpenMode { write: true, create: true, truncate: true, ..OpenMode::default() };
    fs.open(Path::new(path), OpenMode { behind: true, ..mode }).unwrap()
}

#[test]
fn a_reader_cannot_tell_queued_writes_from_written_ones() {
    for seed in 0..50 {
        let (fs, plain) =
            (deferring(Arc::new(MemFs::default()), &Arc::default()), MemFs::default());
        let files = ["/a", "/b"].map(|path| (create(&fs, path), create(&plain, path)));
        let mut rng = Rng::from_seed(seed);
        for _ in 0..200 {
            let (file, model) = &files[rng.below(2) as usize];
            let len = model.len().unwrap();
            let offset = if rng.below(2) == 0 { len } else { rng.below(len + 20) };
            let mut bytes = vec![0; 1 + rng.below(60) as usize];
            rng.fill(&mut bytes);
            match rng.below(12) {
                0 => fs.write_queued().unwrap(),
                1 => fs.defer(rng.below(4) > 0),
                2 => [file, model].iter().for_each(|it| it.set_len(offset).unwrap()),
                3..=6 => [file, model].iter().for_each(|it| it.write_at(&bytes, offset).unwrap()),
                _ => {
                    let [found, wanted] = [file, model].map(|it| {
                        let mut buf = bytes.clone();
                        let read = it.read_at(&mut buf, offset).unwrap();
                        (buf[..read].to_vec(), it.len().unwrap())
                    });
                    assert_eq!(found, wanted, "seed {seed}");
                }
            }
        }
        assert_eq!(fs.read(Path::new("/a")).unwrap(), plain.read(Path::new("/a")).unwrap());
    }
}

#[test]
fn the_disk_is_untouched_until_a_sync_or_another_change() {
    let disk = CrashFs::default();
    let fs = deferring(Arc::new(disk.clone()), &Arc::default());
    let file = create(&fs, "/a");
    file.write_at(b"one", 0).unwrap();
    assert!(disk.read(Path::new("/a")).is_err());
    fs.sync_dir(Path::new("/")).unwrap();
    file.write_at(b"two", 3).unwrap();
    assert_eq!(disk.read(Path::new("/a")).unwrap(), b"one");
    file.sync_data().unwrap();
    assert_eq!(disk.crash(0).read(Path::new("/a")).unwrap(), b"onetwo");
}

#[test]
fn a_failed_write_stays_readable_and_fails_every_later_sync() {
    let disk = CrashFs::default();
    let fs = deferring(Arc::new(disk.clone()), &Arc::default());
    let file = create(&fs, "/a");
    file.write_at(b"one", 0).unwrap();
    disk.fail_at(1, Fault::Io);
    fs.write_queued().unwrap_err();
    let mut buf = [0; 8];
    assert_eq!((file.read_at(&mut buf, 0).unwrap(), &buf[..3]), (3, &b"one"[..]));
    file.sync_data().unwrap_err();
    file.write_at(b"two", 3).unwrap_err();
    assert!(fs.open(Path::new("/a"), OpenMode::default()).is_err());
}

#[test]
fn queues_without_a_writer_stay_within_their_budget() {
    let (budget, bytes) = (Arc::default(), vec![0; QUEUED_MAX / 4]);
    let all = [(); 2].map(|()| deferring(Arc::new(MemFs::default()), &budget));
    let files = all.each_ref().map(|fs| create(fs, "/a"));
    for step in 0..12 {
        files[step % 2].write_at(&bytes, 0).unwrap();
        assert!(budget.bytes() <= QUEUED_MAX);
    }
}
