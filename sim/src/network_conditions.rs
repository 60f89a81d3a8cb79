//! Network conditions: fault rates and latencies that a scenario draws and prints.
//!
//! Rates are per 1,000 frames, durations in milliseconds. [`crate::network`] applies them to single frames.

use std::fmt;

use rand_core::Rng;
use serde::{Deserialize, Serialize};

use crate::draw;

/// Minimum and maximum latency of links in milliseconds, by the distance of their ends. Each link draws its own latency
/// once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// Within a zone.
    pub zone: (u64, u64),
    /// Between zones of one provider.
    pub provider: (u64, u64),
    /// Between providers.
    pub far: (u64, u64),
}

impl Latency {
    /// Uses the same range everywhere.
    pub const fn even(low: u64, high: u64) -> Self {
        Self { zone: (low, high), provider: (low, high), far: (low, high) }
    }
}

/// Latency, fault rates and bandwidth of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkConditions {
    /// Base latency of frames.
    pub latency: Latency,
    /// Maximum additional latency of a single frame.
    pub jitter: u64,
    /// Frames that are lost.
    pub loss: u64,
    /// Frames that arrive twice.
    pub duplicates: u64,
    /// Frames that are delayed so long that many others overtake them.
    pub stragglers: u64,
    /// Frames that trigger a second delivery of an old frame of the same link, up to [`NetworkConditions::REPLAY_SPAN`]
    /// later.
    pub replays: u64,
    /// Frames that clog their link.
    pub clogs: u64,
    /// Maximum time for which a link stays clogged.
    pub clog_span: u64,
    /// Capacity of a link in bytes per millisecond; `None` for no limit.
    pub bandwidth: Option<u64>,
}

impl NetworkConditions {
    /// A network without faults.
    pub const CALM: Self = Self {
        latency: Latency::even(1, 4),
        jitter: 1,
        loss: 0,
        duplicates: 0,
        stragglers: 0,
        replays: 0,
        clogs: 0,
        clog_span: 0,
        bandwidth: None,
    };
    /// Poor conditions between clouds.
    pub const ROUGH: Self =
        Self { latency: Latency::even(2, 60), jitter: 20, loss: 50, duplicates: 30, stragglers: 30, ..Self::CALM };
    /// Maximum additional delay of a straggler.
    pub(crate) const STRAGGLE: u64 = 400;
    /// Maximum delay of a replayed frame after the frame that triggered it.
    pub(crate) const REPLAY_SPAN: u64 = 30_000;
    /// Bytes that may wait for a link with limited bandwidth; further frames are lost.
    pub(crate) const QUEUE: u64 = 1 << 20;

    /// Draws random conditions. Each fault is absent in about half of all draws, so that every combination occurs.
    pub fn draw(rng: &mut impl Rng) -> Self {
        // Always draw the same number of values, whatever the result.
        let sometimes =
            |rng: &mut _, most| if draw::chance(rng, 500) { draw::between(rng, 1, most) } else { skip(rng) };
        let span = |rng: &mut _, most| {
            let low = draw::between(rng, 1, most);
            (low, low + draw::between(rng, 0, most))
        };
        Self {
            latency: Latency { zone: span(rng, 2), provider: span(rng, 8), far: span(rng, 80) },
            jitter: draw::between(rng, 0, 30),
            loss: sometimes(rng, 80),
            duplicates: sometimes(rng, 50),
            stragglers: sometimes(rng, 50),
            replays: sometimes(rng, 20),
            clogs: sometimes(rng, 5),
            clog_span: draw::between(rng, 500, 8_000),
            bandwidth: Some(sometimes(rng, 500)).filter(|limit| *limit > 0).map(|limit| limit + 100),
        }
    }
}

fn skip(rng: &mut impl Rng) -> u64 {
    rng.next_u64();
    0
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { zone, provider, far } = self;
        if zone == provider && provider == far {
            return write!(f, "{}-{} ms", far.0, far.1);
        }
        write!(f, "{}-{} ms in a zone, {}-{} between zones", zone.0, zone.1, provider.0, provider.1)?;
        write!(f, ", {}-{} between providers", far.0, far.1)
    }
}

impl fmt::Display for NetworkConditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { latency, jitter, loss, duplicates, stragglers, replays, clogs, clog_span, bandwidth } = self;
        write!(f, "{latency} + 0-{jitter} ms; of 1000 frames {loss} lost, {duplicates} doubled, {stragglers} late")?;
        write!(f, ", {replays} replayed, {clogs} clog their link for up to {clog_span} ms")?;
        match bandwidth {
            Some(limit) => write!(f, "; {limit} bytes/ms a link"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    #[test]
    fn each_fault_is_present_in_some_draws_and_absent_in_others() {
        let drawn: Vec<NetworkConditions> =
            (0..64).map(|seed| NetworkConditions::draw(&mut ChaCha20Rng::seed_from_u64(seed))).collect();
        let faults: [fn(&NetworkConditions) -> u64; 6] = [
            |conditions| conditions.loss,
            |conditions| conditions.duplicates,
            |conditions| conditions.stragglers,
            |conditions| conditions.replays,
            |conditions| conditions.clogs,
            |conditions| conditions.bandwidth.unwrap_or_default(),
        ];
        for fault in faults {
            assert!(
                drawn.iter().any(|conditions| fault(conditions) > 0)
                    && drawn.iter().any(|conditions| fault(conditions) == 0)
            );
        }
    }

    #[test]
    fn drawing_conditions_always_consumes_the_same_randomness() {
        let after = |seed| {
            let mut rng = ChaCha20Rng::seed_from_u64(seed);
            NetworkConditions::draw(&mut rng);
            rng.get_word_pos()
        };
        assert!((0..16).all(|seed| after(seed) == after(0)));
    }

    #[test]
    fn network_conditions_are_displayed_as_text() {
        let shown = NetworkConditions::ROUGH.to_string();
        assert!(shown.contains("2-60 ms") && shown.contains("50 lost"), "{shown}");
    }
}
