//! Draws responses over time as SVG. The upper panel shows their latency (median and 99th percentile, on a logarithmic scale), the
//! lower one the number of responses and of failed calls. Faults are bands with their names.

use std::fmt::Write as _;

use super::{Fault, page::escape, quantile};
use crate::history::Timing;

const WIDTH: f64 = 1_000.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 15.0;
/// Space for the names of faults.
const TOP: f64 = 80.0;
const PANEL: f64 = 180.0;
const GAP: f64 = 40.0;
const SLOT_NS: u64 = 250_000_000;
/// The bottom of the latency axis, as a power of ten in milliseconds: 0.1 ms.
const MIN_DECADE: f64 = -1.0;
/// The top of the latency axis: 10 s.
const MAX_DECADE: f64 = 4.0;

/// The calls that ended in one interval of [`SLOT_NS`].
#[derive(Clone, Default)]
struct Slot {
    /// The latencies of the successful calls, sorted.
    latencies_ns: Vec<u64>,
    failed: usize,
}

pub(super) fn draw(calls: &[Timing], faults: &[Fault], begin_ns: u64, end_ns: u64) -> String {
    let slots = slots(calls, begin_ns, end_ns);
    let height = TOP + 2.0 * PANEL + GAP + 40.0;
    let x = |ns: u64| {
        LEFT + (ns.clamp(begin_ns, end_ns) - begin_ns) as f64 / (end_ns - begin_ns) as f64 * (WIDTH - LEFT - RIGHT)
    };
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"11\">\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#fff\"/>\n"
    );
    bands(&mut svg, faults, &x);
    latency_panel(&mut svg, &slots, |slot| x(begin_ns + slot as u64 * SLOT_NS + SLOT_NS / 2));
    count_panel(&mut svg, &slots, |slot| x(begin_ns + slot as u64 * SLOT_NS));
    let seconds = (end_ns - begin_ns).div_ceil(1_000_000_000);
    let step = [1, 2, 5, 10, 20, 60, 120, 600].into_iter().find(|step| seconds / step <= 15).unwrap_or(3_600);
    for second in (0..seconds).step_by(step as usize) {
        let at = x(begin_ns + second * 1_000_000_000);
        let _ = writeln!(
            svg,
            "<text x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\" fill=\"#555\">{second} s</text>",
            height - 22.0
        );
    }
    let _ = writeln!(
        svg,
        "<text x=\"{LEFT}\" y=\"{y}\" fill=\"#555\">bands: faults, from their injection until they were healed</text>\n</svg>",
        y = height - 6.0
    );
    svg
}

fn slots(calls: &[Timing], begin_ns: u64, end_ns: u64) -> Vec<Slot> {
    let count = (end_ns - begin_ns).div_ceil(SLOT_NS).max(1) as usize;
    let mut slots = vec![Slot::default(); count];
    for call in calls {
        let slot = &mut slots[((call.end_ns.saturating_sub(begin_ns) / SLOT_NS) as usize).min(count - 1)];
        match call.is_ok() {
            true => slot.latencies_ns.push(call.end_ns - call.start_ns),
            false => slot.failed += 1,
        }
    }
    slots.iter_mut().for_each(|slot| slot.latencies_ns.sort_unstable());
    slots
}

fn bands(svg: &mut String, faults: &[Fault], x: &impl Fn(u64) -> f64) {
    let bottom = TOP + 2.0 * PANEL + GAP;
    let mut next_label_x = 0.0;
    for fault in faults {
        let from = x(fault.from_ns);
        let until = x(fault.until_ns);
        // Names of concurrent faults are drawn side by side.
        let label_x = f64::max(from + 4.0, next_label_x);
        next_label_x = label_x + 13.0;
        let width = (until - from).max(1.5);
        let _ = writeln!(
            svg,
            "<rect x=\"{from:.1}\" y=\"{TOP}\" width=\"{width:.1}\" height=\"{:.1}\" fill=\"#d33\" fill-opacity=\"0.10\"/>\
             <line x1=\"{from:.1}\" y1=\"{TOP}\" x2=\"{from:.1}\" y2=\"{bottom:.1}\" stroke=\"#d33\" stroke-opacity=\"0.5\"/>\
             <text transform=\"translate({:.1},{:.1}) rotate(-55)\" fill=\"#a22\">{}</text>",
            bottom - TOP,
            label_x,
            TOP - 4.0,
            escape(&fault.name)
        );
    }
}

fn frame(svg: &mut String, top: f64, title: &str) {
    let width = WIDTH - LEFT - RIGHT;
    let _ = writeln!(
        svg,
        "<rect x=\"{LEFT}\" y=\"{top}\" width=\"{width}\" height=\"{PANEL}\" fill=\"none\" stroke=\"#999\"/>\
         <text x=\"{}\" y=\"{}\" fill=\"#333\">{title}</text>",
        LEFT + 6.0,
        top + 14.0
    );
}

fn latency_panel(svg: &mut String, slots: &[Slot], x: impl Fn(usize) -> f64) {
    frame(svg, TOP, "latency: median (dark), 99th percentile (light)");
    let y = |ms: f64| {
        let fraction = (ms.max(0.1).log10() - MIN_DECADE) / (MAX_DECADE - MIN_DECADE);
        TOP + PANEL * (1.0 - fraction.clamp(0.0, 1.0))
    };
    for (ms, label) in [(1.0, "1 ms"), (10.0, "10 ms"), (100.0, "100 ms"), (1_000.0, "1 s"), (10_000.0, "10 s")] {
        let at = y(ms);
        let _ = writeln!(
            svg,
            "<line x1=\"{LEFT}\" y1=\"{at:.1}\" x2=\"{}\" y2=\"{at:.1}\" stroke=\"#ddd\"/>\
             <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\" fill=\"#555\">{label}</text>",
            WIDTH - RIGHT,
            LEFT - 5.0,
            at + 4.0
        );
    }
    for (colour, fraction) in [("#8fb8de", 0.99), ("#1f4e79", 0.5)] {
        // The line has a gap where no call succeeded.
        let mut path = String::new();
        let mut path_command = 'M';
        for (number, slot) in slots.iter().enumerate() {
            match quantile(&slot.latencies_ns, fraction) {
                Some(ns) => {
                    let _ = write!(path, "{path_command}{:.1} {:.1}", x(number), y(ns as f64 / 1e6));
                    path_command = 'L';
                }
                None => path_command = 'M',
            }
        }
        let _ = writeln!(
            svg,
            "<path d=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\" stroke-linecap=\"round\"/>"
        );
    }
}

fn count_panel(svg: &mut String, slots: &[Slot], x: impl Fn(usize) -> f64) {
    let top = TOP + PANEL + GAP;
    frame(svg, top, "requests per second: succeeded (green), failed or unknown (red)");
    let max = slots.iter().map(|slot| slot.latencies_ns.len() + slot.failed).max().unwrap_or(1).max(1);
    let slots_per_second = 1_000_000_000 / SLOT_NS;
    let _ = writeln!(
        svg,
        "<text x=\"{}\" y=\"{}\" text-anchor=\"end\" fill=\"#555\">{}</text>",
        LEFT - 5.0,
        top + 10.0,
        max as u64 * slots_per_second
    );
    let scale = (PANEL - 20.0) / max as f64;
    for (number, slot) in slots.iter().enumerate() {
        let from = x(number);
        let width = (x(number + 1) - x(number) - 0.3).max(0.3);
        let ok = slot.latencies_ns.len() as f64 * scale;
        let failed = slot.failed as f64 * scale;
        let bottom = top + PANEL;
        for (colour, at, height) in [("#4f8a5b", bottom - ok, ok), ("#c0392b", bottom - ok - failed, failed)] {
            if height > 0.0 {
                let _ = writeln!(
                    svg,
                    "<rect x=\"{from:.1}\" y=\"{at:.1}\" width=\"{width:.2}\" height=\"{height:.1}\" fill=\"{colour}\"/>"
                );
            }
        }
    }
}
