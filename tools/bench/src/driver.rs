//! Starts, measures and stops a *load*: a number of loops, each of which calls the servers again and again. The loops
//! run in this process, or in a *load program*, which is a child process (`load_program.rs`).
//!
//! A measurement has three steps: [`Driver::warm_up`] starts the loops and waits until they run at full speed,
//! [`RunningLoad::measure`] counts the calls of some time, and [`RunningLoad::finish`] stops the loops.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use quorate_tests::{DEADLINE, Usage};
use tokio::time::sleep;

use crate::cost::Cost;
use crate::load_program::{LoadProcess, LoadProgram};
use crate::loops::{Job, Loops, Tally};

/// Shortest warm-up of a load that needs no just-in-time compiler.
pub(crate) const WARM_UP: Duration = Duration::from_millis(500);
/// Interval between two checks whether the first responses have arrived.
const POLL: Duration = Duration::from_millis(20);

/// Says where the loops of a load run. Each loop makes one call after the other (`loops.rs`).
pub(crate) enum Driver {
    /// In this process. The function starts them.
    Here(fn(Job) -> Loops),
    /// In a child process.
    Program(LoadProgram),
}

impl Driver {
    /// Runs a job that ends by itself, such as setting each key once.
    pub(crate) async fn run(&self, job: Job) -> Result<()> {
        self.start(job)?.finish().await
    }

    /// Starts an endless job, and waits until it has reached its rate. Also returns the calls of the warm-up.
    pub(crate) async fn warm_up(&self, job: Job) -> Result<(RunningLoad, Tally)> {
        let in_flight = job.in_flight;
        let started = Instant::now();
        let mut load = self.start(job)?;

        // Wait for as many responses as there are loops.
        let mut responses = 0;
        while responses < in_flight {
            ensure!(started.elapsed() < DEADLINE, "the first requests are not answered");
            sleep(POLL).await;
            responses += succeeded(load.take_tally().await?)?.latencies.len();
        }

        let warm_up = match self {
            Self::Here(_) => WARM_UP,
            Self::Program(program) => program.warm_up,
        };
        sleep(warm_up).await;
        let tally = succeeded(load.take_tally().await?)?;
        Ok((load, tally))
    }

    fn start(&self, job: Job) -> Result<RunningLoad> {
        Ok(match self {
            Self::Here(start) => RunningLoad::Here(Some(start(job))),
            Self::Program(program) => RunningLoad::Program(Box::new(program.start(&job)?)),
        })
    }
}

pub(crate) enum RunningLoad {
    /// Empty after the loops have failed.
    Here(Option<Loops>),
    Program(Box<LoadProcess>),
}

impl RunningLoad {
    /// Lets the load run for `length`, and returns its calls and their cost. `servers` reads the servers' resource
    /// usage.
    ///
    /// The [`Tally`] counts all calls since the warm-up or the last measurement, so call this directly after either.
    pub(crate) async fn measure(
        &mut self,
        length: Duration,
        servers: impl Fn() -> Result<Vec<Usage>>,
    ) -> Result<(Tally, Cost)> {
        let process = match self {
            Self::Here(_) => std::process::id(),
            Self::Program(program) => program.id,
        };
        let cost = Cost::during(length, process, servers).await?;
        Ok((self.take_tally().await?, cost))
    }

    /// Returns the calls that have ended since the last tally. Fails if the load has stopped.
    async fn take_tally(&mut self) -> Result<Tally> {
        match self {
            Self::Here(Some(running)) if !running.has_ended() => Ok(running.take()),
            Self::Here(slot) => {
                // The loops have ended early. Report their own error, if they have one.
                if let Some(ended) = Option::take(slot) {
                    ended.finish().await?;
                }
                bail!("the load has ended")
            }
            Self::Program(program) => program.take().await,
        }
    }

    pub(crate) async fn finish(self) -> Result<()> {
        match self {
            Self::Here(Some(loops)) => loops.finish().await,
            Self::Here(None) => Ok(()),
            Self::Program(program) => program.finish().await,
        }
    }
}

/// Fails if a call has failed.
pub(crate) fn succeeded(tally: Tally) -> Result<Tally> {
    match &tally.failure {
        Some(failure) => bail!("{} calls have failed, the first with: {failure}", tally.failed),
        None => Ok(tally),
    }
}
