//! The actions on a simulated world: [`World`] and [`SimulatedTime`] for [`SimulatedWorld`].

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::{Launch, Running, SimulatedWorld};
use crate::clock::{ClockImpairment, ClockImpairmentId};
use crate::disk::{CrashMode, Impairment, ImpairmentId};
use crate::engine::{Engine, Scheduler};
use crate::host::HostId;
use crate::moments::Moment;
use crate::net::{Rule, RuleId};
use crate::observer::Observer;
use crate::process::Process;
use crate::slowness::ProcessorImpairmentId;
use crate::trace::{Detail, Place};
use crate::world::{ImageId, Later, Outcome, PauseId, SimulatedTime, World};

impl<E: Engine, O: Observer> World for SimulatedWorld<E, O> {
    fn start(&mut self, host: HostId) -> Outcome {
        let now = self.now();
        let random = CrashMode::random(&mut self.crash_modes);
        let Some(plugged) = self.machines.get_mut(&host) else {
            return Outcome::Skipped("no such machine");
        };
        if plugged.running.is_some() {
            return Outcome::Skipped("runs already");
        }
        let disk = plugged.machine.disk();
        if !disk.is_powered() {
            disk.restart(plugged.crash_mode.take().unwrap_or(random));
        }
        let process = Process::new(Arc::clone(&plugged.machine));
        let (sender, tasks) = mpsc::unbounded_channel();
        // This cannot fail: the receiver is kept a few lines below.
        let _ = sender.send((plugged.program)());
        *plugged.launch.lock() = Some(Launch {
            process: Arc::clone(&process),
            tasks,
        });
        plugged.running = Some(Running {
            process,
            tasks: sender,
        });
        self.observer.process_started(host);
        self.network.power_back(host, now);
        self.network.machine_changed();
        self.record(Place::Host(host), "start", Detail::Number(0));
        self.scheduler.restart(host);
        Outcome::Installed
    }

    fn crash(&mut self, host: HostId, mode: CrashMode) -> Outcome {
        let Some(plugged) = self.machines.get_mut(&host) else {
            return Outcome::Skipped("no such machine");
        };
        if plugged.running.is_none() {
            return Outcome::Skipped("is down");
        }
        plugged.machine.disk().cut_power();
        plugged.crash_mode = Some(mode);
        self.count(Place::Host(host), "crash", format!("{mode:?}"));
        self.drop_process(host);
        Outcome::Installed
    }

    fn kill(&mut self, host: HostId) -> Outcome {
        let now = self.now();
        match self.running(host) {
            Ok(machine) => machine.disk().end_process(),
            Err(outcome) => return outcome,
        }
        self.count(Place::Host(host), "kill", String::new());
        self.network.process_ended(host, now);
        self.drop_process(host);
        Outcome::Installed
    }

    fn pause(&mut self, host: HostId) -> (Outcome, Option<PauseId>) {
        let Some(plugged) = self.machines.get(&host) else {
            return (Outcome::Skipped("no such machine"), None);
        };
        if plugged.running.is_none() || plugged.machine.is_paused() {
            return (Outcome::Skipped("does not run"), None);
        }
        plugged.machine.pause();
        let pause = PauseId::new(plugged.machine.pauses());
        self.count(Place::Host(host), "pause", String::new());
        (Outcome::Installed, Some(pause))
    }

    fn resume(&mut self, host: HostId) -> Outcome {
        let Some(plugged) = self.machines.get_mut(&host) else {
            return Outcome::Skipped("no such machine");
        };
        if !plugged.machine.is_paused() {
            return Outcome::Skipped("is not paused");
        }
        plugged.machine.resume();
        self.record(Place::Host(host), "resume", Detail::Number(0));
        Outcome::Installed
    }

    fn end_pause(&mut self, host: HostId, pause: PauseId) -> Outcome {
        match self.plugged(host) {
            Ok(machine) if PauseId::new(machine.pauses()) == pause => self.resume(host),
            Ok(_) => Outcome::Skipped("is not in this pause"),
            Err(outcome) => outcome,
        }
    }

    fn wipe(&mut self, host: HostId) -> Outcome {
        let Some(plugged) = self.machines.get_mut(&host) else {
            return Outcome::Skipped("no such machine");
        };
        if plugged.running.is_some() {
            return Outcome::Skipped("runs");
        }
        plugged.machine.disk().wipe();
        // An empty disk has no changes that could survive.
        plugged.crash_mode = None;
        self.observer.disk_replaced(host);
        self.suspect.remove(&host);
        // An older image would belong to another member.
        self.agenda
            .retain(|_, later| !matches!(later, Later::PutBack(of, _) if *of == host));
        self.images.retain(|(of, _), _| *of != host);
        self.count(Place::Host(host), "wipe", String::new());
        Outcome::Installed
    }

    fn cut(&mut self, rules: Vec<Rule>) -> (Outcome, Vec<RuleId>) {
        let Some(first) = rules.first() else {
            return (Outcome::Skipped("no link is meant"), Vec::new());
        };
        // A rule is counted when it strikes, not when it is made.
        let detail = Detail::Text(format!("{rules:?}"));
        self.record(Place::World, first.effect.name(), detail);
        (Outcome::Installed, self.network.add(rules))
    }

    fn mend(&mut self, rules: &[RuleId]) -> Outcome {
        self.network.remove(rules);
        self.record(Place::World, "mend", Detail::Number(rules.len() as u64));
        Outcome::Installed
    }

    fn heal(&mut self) -> Outcome {
        let now = self.now();
        self.network.heal();
        self.set_buggify(false);
        // Planned ends of faults stay in the agenda. Planned damage does not.
        self.agenda
            .retain(|_, later| !matches!(later, Later::PutBack(..) | Later::Reboot(_)));
        self.images.clear();
        for plugged in self.machines.values() {
            plugged.machine.clock().heal(now);
            plugged.machine.disk().heal();
            plugged.machine.heal_processor();
            plugged.machine.resume();
        }
        self.record(Place::World, "heal", Detail::Number(0));
        Outcome::Installed
    }

    fn is_running(&self, host: HostId) -> bool {
        self.machines
            .get(&host)
            .is_some_and(|plugged| plugged.running.is_some())
    }

    fn later(&mut self, delay: Duration, what: Later) {
        self.planned += 1;
        self.agenda.insert((self.now() + delay, self.planned), what);
    }

    fn count(&mut self, place: Place, fault: &'static str, detail: String) {
        *self.fired.entry(fault).or_default() += 1;
        let host = match place {
            Place::Host(host) => Some(host),
            Place::World | Place::Link(..) => None,
        };
        let (time, name) = (self.now(), fault);
        self.moments.note(Moment { time, host, name });
        self.record(place, fault, Detail::Text(detail));
    }

    fn light_fuse(&mut self, host: HostId, operations: u64, dark: Duration) -> Outcome {
        match self.running(host) {
            Ok(machine) => machine.disk().set_fuse(Some(operations)),
            Err(outcome) => return outcome,
        }
        self.restarts.insert(host, dark);
        Outcome::Installed
    }

    fn reset(&mut self, one: HostId, other: HostId) -> Outcome {
        let reset = self.network.reset(one, other, self.now());
        self.count_connections(one, other, "link-reset", reset)
    }

    fn half_open(&mut self, forgetful: HostId, other: HostId) -> Outcome {
        let open = self.network.half_open(forgetful, other, self.now());
        self.count_connections(forgetful, other, "link-half-open", open)
    }

    fn begin_disk_impairment(
        &mut self,
        host: HostId,
        impairment: Impairment,
    ) -> (Outcome, Option<ImpairmentId>) {
        match self.running(host) {
            Ok(machine) => {
                let begun = machine.disk().begin(impairment);
                (Outcome::Installed, Some(begun))
            }
            Err(outcome) => (outcome, None),
        }
    }

    fn end_disk_impairment(&mut self, host: HostId, impairment: ImpairmentId) -> Outcome {
        match self.plugged(host) {
            Ok(machine) => machine.disk().end(impairment),
            Err(outcome) => return outcome,
        }
        self.note_end(host, "disk-over", format!("{impairment:?}"));
        Outcome::Installed
    }

    fn stall_disk(&mut self, host: HostId, time: Duration) -> Outcome {
        match self.running(host) {
            Ok(machine) => machine.disk().stall(time),
            Err(outcome) => return outcome,
        }
        Outcome::Installed
    }

    fn stored(&self, host: HostId) -> Result<u64, Outcome> {
        self.running(host).map(|machine| machine.disk().stored())
    }

    fn rot(&mut self, host: HostId, file: usize, bits: u32) -> Outcome {
        let disk = match self.plugged(host) {
            Ok(machine) => machine.disk(),
            Err(outcome) => return outcome,
        };
        let files = disk.files();
        let Some(file) = files.get(file % files.len().max(1)) else {
            return Outcome::Skipped("has no files");
        };
        if disk.rot(file, bits) == 0 {
            return Outcome::Skipped("the file is empty");
        }
        // The disk counts the bits itself.
        let detail = Detail::Text(format!("{bits} bits of {file}"));
        self.record(Place::Host(host), "bit-rot", detail);
        Outcome::Installed
    }

    fn save_disk(&mut self, host: HostId) -> (Outcome, Option<ImageId>) {
        let saved = match self.plugged(host) {
            Ok(machine) => machine.disk().save(),
            Err(outcome) => return (outcome, None),
        };
        self.saved += 1;
        let image = ImageId::new(self.saved);
        self.images.insert((host, image), saved);
        (Outcome::Installed, Some(image))
    }

    fn restore_disk(&mut self, host: HostId, image: ImageId) -> Outcome {
        let Some(saved) = self.images.remove(&(host, image)) else {
            return Outcome::Skipped("no such image");
        };
        self.put_back(host, saved);
        Outcome::Installed
    }

    fn doubt(&mut self, host: HostId) {
        self.observer.disk_damaged(host);
        self.suspect.insert(host);
    }

    fn begin_clock_impairment(
        &mut self,
        host: HostId,
        impairment: ClockImpairment,
    ) -> (Outcome, Option<ClockImpairmentId>) {
        match self.plugged(host) {
            Ok(machine) => {
                let begun = machine.clock().begin(self.now(), impairment);
                (Outcome::Installed, Some(begun))
            }
            Err(outcome) => (outcome, None),
        }
    }

    fn end_clock_impairment(&mut self, host: HostId, impairment: ClockImpairmentId) -> Outcome {
        match self.plugged(host) {
            Ok(machine) => machine.clock().end(self.now(), impairment),
            Err(outcome) => return outcome,
        }
        self.note_end(host, "clock-over", format!("{impairment:?}"));
        Outcome::Installed
    }

    fn begin_slowness(
        &mut self,
        host: HostId,
        longest: Duration,
    ) -> (Outcome, Option<ProcessorImpairmentId>) {
        match self.running(host) {
            Ok(machine) => (Outcome::Installed, Some(machine.slow_down(longest))),
            Err(outcome) => (outcome, None),
        }
    }

    fn end_slowness(&mut self, host: HostId, slowness: ProcessorImpairmentId) -> Outcome {
        match self.plugged(host) {
            Ok(machine) => machine.speed_up(slowness),
            Err(outcome) => return outcome,
        }
        self.note_end(host, "machine-over", format!("{slowness:?}"));
        Outcome::Installed
    }
}

impl<E: Engine, O: Observer> SimulatedTime for SimulatedWorld<E, O> {
    fn now(&self) -> Duration {
        self.scheduler.elapsed()
    }

    fn advance(&mut self, duration: Duration) {
        let target = self.now() + duration;
        while self.now() < target {
            self.run_towards(target);
        }
    }
}
