//! The processor time and memory of processes, and the load of the machine, on Linux.

use std::{fs, process::Command, time::Duration};

/// The kernel's clock ticks per second in `/proc`: 100 on every Linux since 2.4.
const TICKS_PER_SECOND: u64 = 100;

/// Returns the id of the parent of a process.
pub(crate) fn parent_of(pid: u32) -> Option<u32> {
    family(pid).map(|(parent, _)| parent)
}

/// Returns the user and system time of some processes and of their children, running or ended.
pub(crate) fn cpu_time_of_families(parents: &[u32]) -> Duration {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ticks = entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let (parent, ticks) = family(pid)?;
        (parents.contains(&pid) || parents.contains(&parent)).then_some(ticks)
    });
    Duration::from_millis(ticks.sum::<u64>() * 1000 / TICKS_PER_SECOND)
}

/// Returns the parent of a process, and the ticks of the process and its ended children: fields 4
/// and 14 to 17 of proc(5).
fn family(pid: u32) -> Option<(u32, u64)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let times = fields.get(11..15)?.iter();
    let ticks: Option<u64> = times.map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some((fields[1].parse().ok()?, ticks?))
}

/// Returns the peak resident memory, in megabytes.
pub(crate) fn peak_resident_mb() -> Option<f64> {
    status_mb("self", "VmHWM:")
}

/// Like [`peak_resident_mb`], for another process. `None` once that has ended.
pub(crate) fn peak_resident_mb_of(pid: u32) -> Option<f64> {
    status_mb(&pid.to_string(), "VmHWM:")
}

/// Returns the current resident memory, in megabytes.
pub(crate) fn resident_mb() -> Option<f64> {
    status_mb("self", "VmRSS:")
}

fn status_mb(process: &str, field: &str) -> Option<f64> {
    let kilobytes: f64 = status(process, field)?.parse().ok()?;
    Some(kilobytes / 1024.0)
}

fn status(process: &str, field: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with(field))?;
    line.split_whitespace().nth(1).map(str::to_owned)
}

/// Returns the load average of the last minute.
pub(crate) fn load() -> f64 {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let first = text.split_whitespace().next();
    first.and_then(|load| load.parse().ok()).unwrap_or(f64::NAN)
}

/// Returns the name of the processor and the number of its cores.
pub(crate) fn machine() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = info
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("unknown processor", |rest| {
            rest.trim_matches([' ', '\t', ':'])
        });
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{name}, {cores} cores")
}

/// Runs a server on other processors than this process, as if it had a separate machine, until this
/// is dropped. Has no effect with only one processor or without `taskset`.
#[derive(Debug)]
pub(crate) struct Apart {
    server: u32,
    all: String,
}

impl Apart {
    pub(crate) fn from(server: u32) -> Option<Self> {
        let all = status("self", "Cpus_allowed_list:")?;
        let (ours, theirs) = halves(&all)?;
        let apart = Self { server, all };
        (run_on(std::process::id(), &ours) && run_on(server, &theirs)).then_some(apart)
    }
}

impl Drop for Apart {
    fn drop(&mut self) {
        run_on(std::process::id(), &self.all);
        run_on(self.server, &self.all);
    }
}

/// Splits a list of processors such as `0-2,4` into the last one and the others.
fn halves(all: &str) -> Option<(String, String)> {
    let (rest, last) = match all.rsplit_once(',') {
        Some((rest, last)) => (format!("{rest},"), last),
        None => (String::new(), all),
    };
    match last.split_once('-') {
        Some((from, to)) => {
            let before = to.parse::<usize>().ok()?.checked_sub(1)?;
            Some((format!("{rest}{from}-{before}"), to.into()))
        }
        None => {
            let rest = rest.strip_suffix(',')?;
            Some((rest.into(), last.into()))
        }
    }
}

/// Moves all threads of a process, and the processes that it starts later.
fn run_on(pid: u32, processors: &str) -> bool {
    let mut taskset = Command::new("taskset");
    taskset.args(["--all-tasks", "--cpu-list", "--pid", processors]);
    let moved = taskset.arg(pid.to_string()).output();
    moved.is_ok_and(|moved| moved.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_processor_is_for_the_server() {
        for (all, ours, theirs) in [
            ("0-1", "0-0", "1"),
            ("0-2,4", "0-2", "4"),
            ("1,4-7", "1,4-6", "7"),
        ] {
            let found = halves(all);
            assert_eq!(found, Some((ours.into(), theirs.into())), "{all}");
        }
        assert_eq!(halves("3"), None);
    }
}
