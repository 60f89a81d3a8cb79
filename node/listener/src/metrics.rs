//! The page `/metrics`, in Prometheus' text format (version 0.0.4).

use prometheus::core::Collector;
use prometheus::{CounterVec, GaugeVec, Opts, Registry, TextEncoder};

/// Only a mistake in this program makes a name invalid or repeats it.
pub const VALID: &str = "a valid metric with a name of its own";

/// The metrics for one request. Programs keep most values elsewhere, so they add them when a client asks.
#[derive(Debug, Default)]
pub struct Page(Registry);

impl Page {
    pub fn add(&self, metric: &(impl Collector + Clone + 'static)) {
        self.0.register(Box::new(metric.clone())).expect(VALID);
    }

    pub fn counter(&self, name: &str, help: &str, value: u64) {
        self.counters(name, help, [], [([], value as f64)]);
    }

    pub fn gauge(&self, name: &str, help: &str, value: u64) {
        self.gauges(name, help, [], [([], value as f64)]);
    }

    /// Adds a counter with a row for each set of values of its labels.
    pub fn counters<const N: usize>(&self, name: &str, help: &str, labels: [&str; N], rows: impl Rows<N>) {
        let counters = CounterVec::new(Opts::new(name, help), &labels).expect(VALID);
        rows.into_iter().for_each(|(labels, value)| counters.with_label_values(&labels).inc_by(value));
        self.add(&counters);
    }

    /// Adds a gauge with a row for each set of values of its labels.
    pub fn gauges<const N: usize>(&self, name: &str, help: &str, labels: [&str; N], rows: impl Rows<N>) {
        let gauges = GaugeVec::new(Opts::new(name, help), &labels).expect(VALID);
        rows.into_iter().for_each(|(labels, value)| gauges.with_label_values(&labels).set(value));
        self.add(&gauges);
    }

    pub fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.0.gather()).expect(VALID)
    }
}

/// The values of a metric, each with those of its labels.
pub trait Rows<const N: usize>: IntoIterator<Item = ([String; N], f64)> {}

impl<const N: usize, T: IntoIterator<Item = ([String; N], f64)>> Rows<N> for T {}
