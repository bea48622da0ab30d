//! The overlay over a store in WAL mode, with a power cut at any write.
//!
//! The log is a list in memory. Two replicas apply it, and either may run the next transaction.

use quorate_base::proto::store::sql_command::Action;
use quorate_runtime::Disk as _;
use quorate_simulator::disk::{CrashMode, Disk};
use quorate_simulator::seed::Seed;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use rusqlite::{Connection, OpenFlags};

use crate::replica::{Replica, content, fill, query};

const SCHEMA: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, x);
    CREATE TABLE child (t REFERENCES t ON DELETE CASCADE, x);
    CREATE TABLE noise (x UNIQUE, at DEFAULT CURRENT_TIMESTAMP);
    CREATE TRIGGER copy AFTER INSERT ON t BEGIN INSERT INTO child VALUES (new.id, length(new.x)); END;";

/// Everything that does not depend on time or chance.
const ROWS: &str = "SELECT
    (SELECT ifnull(group_concat(id || ':' || length(x) || substr(x, 1, 8) ORDER BY id), '') FROM t) || '/' ||
    (SELECT ifnull(group_concat(t || ':' || x ORDER BY t), '') FROM child) || '/' ||
    (SELECT count(*) FROM noise) || '/' || (SELECT group_concat(sql ORDER BY name) FROM sqlite_schema)";

struct Machine {
    /// `None` only while the power is off.
    replica: Option<Replica>,
    disk: Disk,
    durable: u64,
}

fn connect(disk: &Disk) -> Connection {
    let flags = OpenFlags::default();
    let connection = Connection::open_with_flags_and_vfs("/data/db", flags, disk.vfs()).unwrap();
    let settings =
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 50";
    connection.execute_batch(settings).unwrap();
    connection
}

impl Machine {
    fn new(seed: u64) -> Self {
        let disk = Disk::new(Seed::new(seed));
        disk.mount().create_directory("/data".as_ref()).unwrap();
        let replica = Some(Replica::create(connect(&disk)));
        disk.mount().sync_directory("/data".as_ref()).unwrap();
        Self {
            replica,
            disk,
            durable: 1,
        }
    }

    fn replica(&self) -> &Replica {
        self.replica.as_ref().unwrap()
    }

    fn catch_up(&mut self, log: &[Action], rng: &mut SmallRng) -> rusqlite::Result<()> {
        // The first entry has created the database.
        for entry in &log[self.replica().applied()? as usize - 1..] {
            assert_eq!(self.replica().apply(entry.clone())?, Ok(()));
        }
        if rng.random_bool(0.3) {
            self.replica().make_durable()?;
            self.durable = log.len() as u64 + 1;
        }
        Ok(())
    }

    /// Applies the log while the power fails. Returns whether it failed in the middle of the work.
    fn survive(&mut self, log: &[Action], rng: &mut SmallRng) -> bool {
        self.disk.set_fuse(Some(rng.random_range(0..40)));
        let is_interrupted = self.catch_up(log, rng).is_err();
        assert!(!is_interrupted || !self.disk.is_powered());
        self.disk.cut_power();
        self.replica = None;
        self.disk.restart(CrashMode::random(rng));
        self.disk.set_fuse(None);
        self.replica = Some(Replica::open(connect(&self.disk)));
        assert!(self.replica().applied().unwrap() >= self.durable);
        self.catch_up(log, rng).unwrap();
        is_interrupted
    }
}

fn transaction(number: u32, rng: &mut SmallRng) -> String {
    let length = rng.random_range(1..6_000);
    match rng.random_range(0..100) {
        0 => format!("{}; DELETE FROM t WHERE id % 40 > 0", fill(150)),
        1 => format!("ALTER TABLE noise ADD COLUMN c{number}"),
        2..5 => "CREATE INDEX IF NOT EXISTS i ON t (substr(x, 1, 20))".to_owned(),
        5..8 => "DROP INDEX IF EXISTS i".to_owned(),
        8 => "VACUUM".to_owned(),
        9 => format!("BEGIN; {}; ROLLBACK", fill(100)),
        10..20 => format!("DELETE FROM t WHERE id % 3 = {}", number % 3),
        20..35 => format!(
            "UPDATE t SET x = '{number}' || x WHERE id % 7 = {}",
            number % 7
        ),
        35..55 => "INSERT INTO noise (x) VALUES (randomblob(40))".to_owned(),
        _ => format!("BEGIN; INSERT INTO t (x) VALUES (printf('%.{length}c', 'y')); COMMIT"),
    }
}

/// Runs 200 cycles. Returns the number of power cuts in the middle of a write.
fn life(seed: u64) -> u32 {
    let mut rng = Seed::new(seed).labelled("life").rng();
    let mut machines = [Machine::new(2 * seed), Machine::new(2 * seed + 1)];
    let shadow = Connection::open_in_memory().unwrap();
    // One session lives through all cycles, so its page cache has to follow.
    let mut session = machines[0].replica().session();
    let (mut log, mut interrupted) = (Vec::new(), 0);
    for cycle in 0..200 {
        let sql = match cycle {
            0 => SCHEMA.to_owned(),
            _ => transaction(cycle, &mut rng),
        };
        shadow.execute_batch(&sql).unwrap();
        let leader = machines[rng.random_range(0..2_usize)].replica();
        log.extend(leader.prepare(&mut session, &sql).unwrap());
        let victim = rng.random_range(0..2_usize);
        interrupted += u32::from(machines[victim].survive(&log, &mut rng));
        machines[1 - victim].catch_up(&log, &mut rng).unwrap();

        let [one, other] = machines.each_ref().map(|machine| machine.replica().view());
        let place = format!("seed {seed}, cycle {cycle}");
        assert_eq!(one.database, other.database, "{place}");
        assert!(content(&*one) == content(&*other), "{place}");
        let expected: String = shadow.query_row(ROWS, [], |row| row.get(0)).unwrap();
        assert_eq!(query(one, ROWS), expected, "{place}");
        if cycle % 20 == 19 {
            assert_eq!(
                query(other.clone(), "PRAGMA integrity_check"),
                "ok",
                "{place}"
            );
            assert_eq!(query(other, "PRAGMA foreign_key_check"), "", "{place}");
        }
    }
    interrupted
}

#[test]
fn replicas_are_equal_and_lose_nothing_in_400_power_cuts() {
    let interrupted: u32 = (0..2).map(life).sum();
    assert!(interrupted > 40, "only {interrupted} cuts met a write");
}

#[test]
#[ignore = "long: run it after a change of the overlay or the store"]
fn replicas_are_equal_and_lose_nothing_in_10_000_power_cuts() {
    let interrupted: u32 = (2..52).map(life).sum();
    assert!(interrupted > 1_000, "only {interrupted} cuts met a write");
}
