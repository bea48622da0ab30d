//! The cut points of a seed, and the sequence of faults that begins at each.

use std::ops::Range;

use quorate::runtime::{Disk as _, buggify};
use quorate::sql::SqlError;
use quorate::state::StateError;
use quorate::storage::sqlite::{DatabaseError, Databases};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::Counts;
use crate::disk::{CrashMode, Disk, DiskFault, FuseEffect};
use crate::seed::Seed;

/// The faults at a cut point. Half of the power cuts become the death of the process.
const EFFECTS: [FuseEffect; 5] = {
    use FuseEffect::{Error, Full, PowerCut};
    [PowerCut, PowerCut, Error, Error, Full]
};

/// What a store has promised, and how to use the store.
pub(super) trait Model: Clone {
    /// The number of steps of a prelude.
    const PRELUDE: Range<u32>;
    /// The number of steps that are cut.
    const STEPS: u32;
    /// The number of histories for each cut point.
    const HISTORIES: u64;
    /// One seed in so many has cut points. The others make one long history: a wrong rule needs
    /// many different steps, and no fault.
    const CUT_ONE_IN: u32;

    /// Draws the sizes, for a store that does not exist yet.
    fn draw(history: &mut History<'_>) -> Result<Self, End>;

    /// Opens the store, compares it with the model, takes drawn steps, and closes it.
    fn process(&mut self, history: &mut History<'_>, steps: u32) -> Result<(), End>;

    /// The checks that are too costly or too destructive for each start.
    fn finish(self, history: &mut History<'_>) -> Result<(), End>;
}

/// Why a process has ended early.
pub(super) enum End {
    /// An error that a fault of the disk excuses.
    Failed(String),
    /// A broken promise.
    Broken(String),
}

impl From<DatabaseError> for End {
    fn from(error: DatabaseError) -> Self {
        use DatabaseError::{Ended, Full, Io, Sqlite};
        match error {
            Ended { .. } | Io { .. } | Full { .. } | Sqlite { .. } => {
                Self::Failed(error.to_string())
            }
            refusal => Self::Broken(refusal.to_string()),
        }
    }
}

impl From<StateError> for End {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Database(error) => error.into(),
            refusal => Self::Broken(refusal.to_string()),
        }
    }
}

impl From<SqlError> for End {
    fn from(error: SqlError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<rusqlite::Error> for End {
    fn from(error: rusqlite::Error) -> Self {
        StateError::from(error).into()
    }
}

/// Ends a process with a broken promise, unless the condition holds.
macro_rules! demand {
    ($holds:expr, $($why:tt)+) => {
        if !$holds {
            return Err(End::Broken(format!($($why)+)));
        }
    };
}
pub(super) use demand;

/// Ends a history if a store has found a flaw in itself.
pub(super) fn demand_no(flaw: Option<String>) -> Result<(), End> {
    flaw.map_or(Ok(()), |flaw| Err(End::Broken(flaw)))
}

/// One disk over many processes.
pub(super) struct History<'a> {
    pub(super) disk: Disk,
    /// What the present process knows about its files.
    pub(super) place: Databases,
    pub(super) rng: SmallRng,
    counts: &'a mut Counts,
    /// The step in progress.
    step: &'static str,
    /// The faults so far.
    story: Vec<String>,
}

/// Runs the histories of a seed. The error tells the first one that fails.
pub(super) fn explore<M: Model>(seed: Seed, counts: &mut Counts) -> Result<(), String> {
    let mut drawing = History::new(seed.labelled("model"), counts);
    let mut model = M::draw(&mut drawing).map_err(|end| drawing.tell(end))?;
    let mut prelude = History::new(seed, counts);
    if !prelude.rng.random_ratio(1, M::CUT_ONE_IN) {
        let outcome = model.process(&mut prelude, 2 * M::PRELUDE.end);
        prelude.count("histories");
        return outcome
            .and_then(|()| model.finish(&mut prelude))
            .map_err(|end| prelude.tell(end));
    }
    // Without a prelude the creation of the store is cut.
    if prelude.rng.random_ratio(7, 8) {
        for steps in [prelude.rng.random_range(M::PRELUDE), 0] {
            model
                .process(&mut prelude, steps)
                .map_err(|end| prelude.tell(end))?;
        }
    }
    let image = prelude.disk.save();
    for number in 0.. {
        let mut history = History::new(seed.indexed(number), counts);
        history.disk.restore(image.clone());
        let outcome = history.run(model.clone(), number / M::HISTORIES, seed);
        if !outcome.map_err(|end| history.tell(end))? {
            break;
        }
    }
    Ok(())
}

fn place(disk: &Disk) -> Databases {
    Databases::new("/data", Some(disk.vfs().to_owned()))
}

impl<'a> History<'a> {
    pub(super) fn new(seed: Seed, counts: &'a mut Counts) -> Self {
        let disk = Disk::new(seed);
        let created = disk.mount().create_directory("/data".as_ref());
        created.expect("a new disk has no faults");
        Self {
            place: place(&disk),
            disk,
            rng: seed.rng(),
            counts,
            step: "start",
            story: Vec::new(),
        }
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Names the step that begins. It is counted only if a fault ends it.
    pub(super) fn begin(&mut self, step: &'static str) {
        self.step = step;
    }

    pub(super) fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())]
    }

    /// Draws a limit of the node for all histories of the seed.
    pub(super) fn limit(&mut self, name: &'static str, values: &[usize]) -> usize {
        let limit = self.one_of(values);
        buggify::set_limit(name, limit);
        limit
    }

    /// Returns whether the steps of the seed have reached the cut point.
    fn run<M: Model>(&mut self, mut model: M, cut: u64, seed: Seed) -> Result<bool, End> {
        let effect = self.one_of(&EFFECTS);
        let own = std::mem::replace(&mut self.rng, seed.labelled("steps").rng());
        let is_cut = self.strike(&mut model, M::STEPS, cut, effect)?;
        self.rng = own;
        self.restart();
        while self.rng.random_ratio(1, 3) {
            let (effect, within) = (self.one_of(&EFFECTS), self.one_of(&[6, 40]));
            let cut = self.rng.random_range(0..within);
            if self.strike(&mut model, M::STEPS / 2, cut, effect)? {
                self.count("further fault");
            }
            self.restart();
        }
        let steps = self.one_of(&[0, 1, M::STEPS / 2]);
        model.process(self, steps)?;
        self.lose_power();
        model.process(self, 0)?;
        if !is_cut || self.rng.random_ratio(1, 16) {
            self.begin("last check");
            model.finish(self)?;
        }
        self.count("histories");
        let fired = self.disk.fired().into_keys();
        for fault in fired.filter(|fault| *fault != DiskFault::StaleImage) {
            self.count(fault.name());
        }
        Ok(is_cut)
    }

    /// Runs a process that meets a fault at the operation `cut`. Returns whether it came so far.
    fn strike(
        &mut self,
        model: &mut impl Model,
        steps: u32,
        cut: u64,
        effect: FuseEffect,
    ) -> Result<bool, End> {
        let blown = |disk: &Disk| disk.fired().remove(&DiskFault::FuseBlown);
        let before = blown(&self.disk);
        self.disk.set_fuse_with(cut, effect);
        let outcome = model.process(self, steps);
        let has_struck = blown(&self.disk) > before;
        if has_struck {
            let fault = match effect {
                FuseEffect::PowerCut => "a stop",
                FuseEffect::Error => "an error",
                FuseEffect::Full => "a full disk",
            };
            self.story
                .push(format!("{fault} at operation {cut} ({})", self.step));
        }
        match outcome {
            Err(End::Failed(_)) if has_struck => self.count(self.step),
            outcome => outcome?,
        }
        Ok(has_struck)
    }

    fn restart(&mut self) {
        self.disk.heal();
        let how = if self.disk.is_powered() && self.rng.random() {
            "a start in the same process"
        } else if self.rng.random() {
            self.disk.restart_with_cache();
            self.place = place(&self.disk);
            "a restart with the cache intact"
        } else {
            return self.lose_power();
        };
        self.count(how);
        self.story.push(how.to_owned());
    }

    pub(super) fn lose_power(&mut self) {
        let mode = CrashMode::random(&mut self.rng);
        self.disk.restart(mode);
        self.place = place(&self.disk);
        self.story.push(format!("a power loss ({mode:?})"));
    }

    fn tell(&self, (End::Failed(why) | End::Broken(why)): End) -> String {
        match &self.story[..] {
            [] => format!("{}: {why}; without a fault", self.step),
            story => format!("{}: {why}; after {}", self.step, story.join(", then ")),
        }
    }
}
