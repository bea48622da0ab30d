//! Phases of a test.

use std::collections::VecDeque;

use super::{Context, Generator, Next};
use crate::history::Operation;

/// Generators that run one after another.
pub struct Phases {
    phases: VecDeque<Box<dyn Generator>>,
}

/// Runs `phases` one after another. A phase starts when the previous one is done and no operation
/// is open. So a final read sees everything before it.
pub fn phases(phases: Vec<Box<dyn Generator>>) -> Phases {
    Phases {
        phases: phases.into(),
    }
}

impl Generator for Phases {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        while let Some(phase) = self.phases.front_mut() {
            match phase.next(context) {
                Next::Done if context.open > 0 => return Next::Blocked,
                Next::Done => {
                    self.phases.pop_front();
                }
                next => return next,
            }
        }
        Next::Done
    }

    fn completed(&mut self, operation: &Operation) {
        if let Some(phase) = self.phases.front_mut() {
            phase.completed(operation);
        }
    }
}
