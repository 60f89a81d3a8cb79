//! One turn: several clients, each of which sends its next request as soon as it has a response.

use std::fmt;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Samples, tenth};
use crate::live::cpu_time;

/// Sends one request and returns once its answer has arrived.
pub(crate) type Ask<'a> = Box<dyn FnMut() -> Result<(), BenchError> + Send + 'a>;

/// Time before the measurement starts.
const WARM_UP: Duration = Duration::from_millis(500);

/// The results of one turn.
#[derive(Debug, Clone, Serialize)]
pub struct Round {
    /// Answered requests per second.
    pub per_s: f64,
    /// The median.
    pub p50_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} a second, p50 {} µs, p99 {} µs", self.per_s, self.p50_us, self.p99_us)
    }
}

/// Runs all of `asks` in parallel for `length`.
pub(crate) fn turn(asks: Vec<Ask<'_>>, length: Duration) -> Result<Round, BenchError> {
    let start = Barrier::new(asks.len());
    let runs = thread::scope(|scope| {
        let run = |mut ask: Ask<'_>| {
            let warm = repeat(&mut ask, WARM_UP);
            start.wait();
            warm.and(repeat(&mut ask, length))
        };
        let threads: Vec<_> = asks.into_iter().map(|ask| scope.spawn(move || run(ask))).collect();
        let runs = threads.into_iter().map(|thread| thread.join().unwrap_or(Err(BenchError::Thread)));
        runs.collect::<Result<Vec<_>, _>>()
    })?;
    let mut samples = Samples::default();
    runs.into_iter().for_each(|run| samples.extend(run));
    let per_s = tenth(samples.len() as f64 / length.as_secs_f64());
    Ok(Round { per_s, p50_us: samples.micros(50), p99_us: samples.micros(99) })
}

/// Like [`turn`], but also returns the processor time that each of `processes` took for one answer, in microseconds.
pub(crate) fn turn_with_costs(
    asks: Vec<Ask<'_>>,
    length: Duration,
    processes: &[u32],
) -> Result<(Round, Vec<f64>), BenchError> {
    let answered = &AtomicUsize::new(0);
    let counted = asks.into_iter().map(|mut ask| -> Ask<'_> {
        Box::new(move || {
            ask()?;
            answered.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })
    });
    let before = Vec::from_iter(processes.iter().copied().map(cpu_time));
    let round = turn(counted.collect(), length)?;
    // Requests before and after the measured time also took processor time, so they count here.
    let answered = answered.load(Ordering::Relaxed).max(1) as f64;
    let times = processes.iter().zip(before).map(|(pid, before)| cpu_time(*pid).saturating_sub(before));
    Ok((round, times.map(|time| tenth(time.as_secs_f64() * 1e6 / answered)).collect()))
}

fn repeat(ask: &mut Ask<'_>, length: Duration) -> Result<Samples, BenchError> {
    let (mut samples, started) = (Samples::default(), Instant::now());
    loop {
        let asked = Instant::now();
        ask()?;
        // Ignore a request that ends after the turn.
        if started.elapsed() > length {
            return Ok(samples);
        }
        samples.add(asked.elapsed());
    }
}
