//! The model of a follower's state: it is the leader's state after some entry, and never one before
//! its last durable point. An old reader keeps its version.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use quorate::sql::{Sweep, store};
use quorate::state::reader_pool::Readers;
use quorate::state::{Durability, LAYOUT, Reader, SqlView, State};
use quorate::storage::sqlite::{Checkpointer, OpenMode};
use rand::RngExt as _;

use super::history::{End, History, Model, demand, demand_no};
use super::script::{Entry, Script};
use crate::disk::DiskFault;

/// The promises of a state.
#[derive(Clone)]
pub(super) struct Follower {
    script: Rc<Script>,
    mode: OpenMode,
    batch_entries: usize,
    /// The index of the last durable point.
    durable: usize,
}

/// An open state.
struct Process {
    state: State,
    readers: Arc<Readers>,
    /// Old readers, each with the index that it has seen.
    views: Vec<(usize, Vec<SqlView>)>,
}

impl Process {
    fn applied(&self) -> usize {
        self.state
            .applied()
            .log_id
            .map_or(0, |id| id.index as usize)
    }

    fn sweep(&mut self) -> Result<(), End> {
        let mut sweep = Sweep::default();
        while self.state.sweep_sql(&mut sweep)? {}
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry], commit: Option<Durability>) -> Result<(), End> {
        let mut batch = self.state.begin()?;
        for Entry {
            id,
            command,
            response,
            ..
        } in entries
        {
            let own = batch.apply(*id, Some(command), None)?;
            demand!(
                own == *response,
                "entry {} gets {own:?}, not {response:?}",
                id.index
            );
        }
        Ok(match commit {
            Some(durability) => batch.commit(durability),
            None => batch.hold(1),
        }?)
    }
}

impl Model for Follower {
    const PRELUDE: Range<u32> = 0..30;
    const STEPS: u32 = 2;
    const HISTORIES: u64 = 1;
    const CUT_ONE_IN: u32 = 6;

    fn draw(history: &mut History<'_>) -> Result<Self, End> {
        history.limit("limit/sql.part-pages", &[1, 2, 3, 128]);
        history.limit("limit/sql.piece-pages", &[2, 3, 7, 48]);
        history.limit("limit/snapshot.bytes", &[2_000, 240 << 10]);
        history.limit("limit/page.bytes", &[1, 4 << 20]);
        history.limit("limit/state.cache-kib", &[16, 2_000]);
        Ok(Self {
            script: Rc::new(Script::draw(history)?),
            mode: OpenMode::CreateIfMissing,
            batch_entries: history.one_of(&[1, 3, 6]),
            durable: 0,
        })
    }

    fn process(&mut self, history: &mut History<'_>, steps: u32) -> Result<(), End> {
        history.begin("start");
        let mut process = self.open(history)?;
        let failed_syncs =
            |history: &History<'_>| history.disk.fired().remove(&DiskFault::SyncError);
        let before = failed_syncs(history);
        let outcome = (0..steps).try_for_each(|_| self.step(&mut process, history));
        if outcome.is_err() && failed_syncs(history) > before {
            let refuses = process.state.make_durable().is_err() && process.state.begin().is_err();
            demand!(refuses, "the state writes after a failed fsync");
        }
        outcome
    }

    /// Takes a snapshot and the rest of the script. A sweep then has to leave only needed pages.
    fn finish(mut self, history: &mut History<'_>) -> Result<(), End> {
        let mut process = self.open(history)?;
        self.receive(&mut process, history)?;
        history.begin("last check");
        let entries = &self.script.entries;
        process.apply(&entries[process.applied()..], None)?;
        self.compare(&mut process)?;
        process.state.quick_check()?;
        process.views.clear();
        process.sweep()?;
        let reader = Reader::open(&history.place)?;
        let databases = store::databases(reader.connection())?;
        if databases.iter().all(|database| database.staged.is_none()) {
            let count = "SELECT count(*) FROM sql_pages";
            let stored: u32 = reader.connection().query_row(count, [], |row| row.get(0))?;
            let needed: u32 = databases.iter().map(|database| database.pages).sum();
            demand!(
                stored == needed,
                "a sweep leaves {stored} pages for {needed}"
            );
            history.count("swept");
        }
        Ok(())
    }
}

impl Follower {
    /// Opens the state as a node does.
    fn open(&mut self, history: &History<'_>) -> Result<Process, End> {
        history.place.rewrite_wal(&history.disk.mount(), &LAYOUT)?;
        let mut state = State::open(&history.place, self.mode)?;
        state.make_durable()?;
        self.mode = OpenMode::MustExist;
        let (readers, views) = (Arc::new(Readers::open(&history.place)?), Vec::new());
        let mut process = Process {
            state,
            readers,
            views,
        };
        let (applied, durable) = (process.applied(), self.durable);
        demand!(
            applied >= durable,
            "the state ends at {applied}, and was durable up to {durable}"
        );
        self.durable = applied;
        self.compare(&mut process).map(|()| process)
    }

    /// Compares the state with the leader's, and keeps its views.
    fn compare(&self, process: &mut Process) -> Result<(), End> {
        process.state.commit_held()?;
        let index = process.applied();
        if let Some(entry) = self.script.entries[..index].last() {
            process
                .views
                .push((index, entry.compare(&process.readers)?));
            let digest = process.state.snapshots().digest()?;
            demand!(
                digest == entry.digest,
                "entry {index} leaves a wrong digest"
            );
        }
        demand_no(process.state.memory_flaw()?)
    }

    fn step(&mut self, process: &mut Process, history: &mut History<'_>) -> Result<(), End> {
        match history.rng.random_range(0..16) {
            0 | 1 | 8 => {
                history.begin("checkpoint");
                process.state.commit_held()?;
                Checkpointer::new(&history.place, &LAYOUT).run()?;
                // The next write begins the write-ahead log anew, and syncs even if it is lazy.
                self.step(process, history)?;
            }
            2 => {
                history.begin("giving back");
                process.state.compact_step(2)?;
                process.state.give_back()?;
            }
            3 => {
                history.begin("durable point");
                process.state.make_durable()?;
                self.durable = process.applied();
            }
            4 | 5 => self.receive(process, history)?,
            6 | 7 => {
                history.begin("read");
                self.compare(process)?;
                for (index, views) in &process.views {
                    self.script.entries[index - 1].confirm(views)?;
                }
                process.views.retain(|_| history.rng.random());
            }
            _ => self.batch(process, history, self.script.entries.len())?,
        }
        let claimed = process.state.durable_applied();
        self.durable = self.durable.max(claimed.map_or(0, |id| id.index as usize));
        Ok(())
    }

    /// Applies some entries, up to the index `last` at most.
    fn batch(
        &self,
        process: &mut Process,
        history: &mut History<'_>,
        last: usize,
    ) -> Result<(), End> {
        history.begin("batch");
        let first = process.applied();
        let last = last.min(first + history.rng.random_range(1..=self.batch_entries));
        let commit = history.one_of(&[None, Some(Durability::Lazy), Some(Durability::Durable)]);
        process.apply(&self.script.entries[first..last], commit)?;
        if history.rng.random() {
            process.sweep()?;
        }
        // A view needs no commit.
        if let Some(entry) = self.script.entries[first..last].last()
            && history.rng.random()
        {
            process.views.push((last, entry.compare(&process.readers)?));
        }
        Ok(())
    }

    /// Receives a snapshot while entries are applied. The transfer may break off.
    fn receive(&mut self, process: &mut Process, history: &mut History<'_>) -> Result<(), End> {
        let mut later = self.script.snapshots.range(process.applied() + 1..);
        let Some((&index, messages)) = later.nth(history.one_of(&[0, 0, 1])) else {
            return Ok(());
        };
        for message in messages {
            history.begin("transfer");
            process.state.stage(message)?;
            match history.rng.random_range(0..8 * messages.len()) {
                0 => return Ok(()),
                1 => return Ok(process.state.discard_staged()?),
                2..5 => self.batch(process, history, index)?,
                _ => {}
            }
        }
        history.begin("install");
        process.state.install()?;
        self.durable = index;
        // An old reader may lose its pages now, but must not get wrong ones.
        for (index, views) in std::mem::take(&mut process.views) {
            if let broken @ Err(End::Broken(_)) = self.script.entries[index - 1].confirm(&views) {
                return broken;
            }
        }
        self.compare(process)
    }
}
