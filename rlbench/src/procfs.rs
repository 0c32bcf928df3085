//! Reads CPU time, resident memory and a description of the machine from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use load_test::error::BenchError;
use rustix::process::Pid;
use serde::Serialize;

const BYTES_PER_KIB: u64 = 1024;

/// CPU time of all live threads of `pid`, in nanoseconds. A difference of two readings is valid
/// only if no thread exited in between.
///
/// # Errors
/// Fails if the process is gone, or the kernel keeps no `schedstat`.
pub(crate) fn cpu_ns(pid: Pid) -> Result<u64, BenchError> {
    let tasks = format!("/proc/{pid}/task");
    let listing = fs::read_dir(&tasks).map_err(|error| BenchError::because(&tasks, error))?;
    let mut total_ns = 0_u64;
    for entry in listing {
        let path =
            entry.map_err(|error| BenchError::because(&tasks, error))?.path().join("schedstat");
        // A thread may end between the listing and the reading.
        let Ok(text) = fs::read_to_string(&path) else { continue };
        let ns = parse_schedstat(&text).ok_or_else(|| {
            BenchError::new(format!("`{}` is not as expected: `{text}`", path.display()))
        })?;
        total_ns = total_ns.saturating_add(ns);
    }
    if total_ns == 0 {
        return Err(BenchError::new(format!(
            "{tasks}/*/schedstat has no times; enable SCHED_INFO"
        )));
    }
    Ok(total_ns)
}

/// CPU time that the threads of `pid` that are called `name` have used, in nanoseconds.
///
/// # Errors
/// Fails if there is none, or the kernel keeps no `schedstat`.
pub(crate) fn thread_cpu_ns(pid: Pid, name: &str) -> Result<u64, BenchError> {
    let tasks = format!("/proc/{pid}/task");
    let listing = fs::read_dir(&tasks).map_err(|error| BenchError::because(&tasks, error))?;
    // A thread may end between the listing and the reading.
    let read_ns = |entry: fs::DirEntry| {
        let comm = fs::read_to_string(entry.path().join("comm")).ok()?;
        let schedstat = fs::read_to_string(entry.path().join("schedstat")).ok()?;
        (comm.trim_end() == name).then(|| parse_schedstat(&schedstat)).flatten()
    };
    let total_ns = listing.flatten().filter_map(read_ns).reduce(u64::saturating_add);
    total_ns.ok_or_else(|| BenchError::new(format!("{tasks} has no thread `{name}`")))
}

/// The UDP datagrams over IPv4 that all programs of the machine have sent.
///
/// # Errors
/// Fails if the kernel's counters are unreadable or malformed.
pub(crate) fn udp_datagrams_sent() -> Result<u64, BenchError> {
    const PATH: &str = "/proc/net/snmp";
    let text = fs::read_to_string(PATH).map_err(|error| BenchError::because(PATH, error))?;
    parse_datagrams_sent(&text)
        .ok_or_else(|| BenchError::new(format!("`{PATH}` has no UDP counts")))
}

/// Each protocol has a line of names and a line of values.
fn parse_datagrams_sent(text: &str) -> Option<u64> {
    let mut lines = text.lines().filter(|line| line.starts_with("Udp:"));
    let column = lines.next()?.split(' ').position(|name| name == "OutDatagrams")?;
    lines.next()?.split(' ').nth(column)?.parse().ok()
}

/// Resident memory of `pid`, in bytes.
///
/// # Errors
/// Fails if the process is gone.
pub(crate) fn rss_bytes(pid: Pid) -> Result<u64, BenchError> {
    status_bytes(pid, "VmRSS")
}

/// The highest resident memory of `pid` since its start, in bytes.
///
/// # Errors
/// Fails if the process is gone.
pub(crate) fn peak_rss_bytes(pid: Pid) -> Result<u64, BenchError> {
    status_bytes(pid, "VmHWM")
}

/// The resident memory of `pid` that maps files, in bytes: the program and its libraries.
///
/// # Errors
/// Fails if the process is gone.
pub(crate) fn code_bytes(pid: Pid) -> Result<u64, BenchError> {
    status_bytes(pid, "RssFile")
}

fn status_bytes(pid: Pid, field: &str) -> Result<u64, BenchError> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).map_err(|error| BenchError::because(&path, error))?;
    parse_bytes(&text, field)
        .ok_or_else(|| BenchError::new(format!("`{path}` has no {field}: the process exited")))
}

/// The CPU time of each live thread of a process since the thread's start.
#[derive(Debug)]
pub(crate) struct ProcessActivity(BTreeMap<PathBuf, u64>);

impl ProcessActivity {
    /// Reads the threads of `pid`.
    ///
    /// # Errors
    /// Fails if the process is gone, or the kernel keeps no `schedstat`.
    pub(crate) fn of(pid: Pid) -> Result<Self, BenchError> {
        let tasks = format!("/proc/{pid}/task");
        let listing = fs::read_dir(&tasks).map_err(|error| BenchError::because(&tasks, error))?;
        // A thread may end between the listing and the reading.
        let threads = listing.flatten().filter_map(|entry| {
            let schedstat = fs::read_to_string(entry.path().join("schedstat")).ok()?;
            Some((entry.path(), parse_schedstat(&schedstat)?))
        });
        let threads: BTreeMap<_, _> = threads.collect();
        if threads.values().all(|&cpu_ns| cpu_ns == 0) {
            return Err(BenchError::new(format!("{tasks}/*/schedstat has no times")));
        }
        Ok(Self(threads))
    }

    /// Sums the increase since `before`. A thread that exited in between counts as zero.
    pub(crate) fn cpu_ns_since(&self, before: &Self) -> u64 {
        let earlier_ns = |thread| before.0.get(thread).copied().unwrap_or_default();
        self.0.iter().map(|(thread, now_ns)| now_ns.saturating_sub(earlier_ns(thread))).sum()
    }
}

/// How the CPUs of the machine spent their time since it started, in the kernel's ticks over all
/// CPUs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MachineTime {
    /// Idle time, including waits for I/O.
    pub(crate) idle: u64,
    /// All time, including time stolen by a hypervisor.
    pub(crate) total: u64,
}

impl MachineTime {
    /// Reads the current times.
    ///
    /// # Errors
    /// Fails if `/proc/stat` is unreadable or malformed.
    pub(crate) fn now() -> Result<Self, BenchError> {
        let path = "/proc/stat";
        let text = fs::read_to_string(path).map_err(|error| BenchError::because(path, error))?;
        parse_stat(&text).ok_or_else(|| BenchError::new(format!("`{path}` is not as expected")))
    }

    /// Returns the increase since `before`.
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            idle: self.idle.saturating_sub(before.idle),
            total: self.total.saturating_sub(before.total),
        }
    }

    /// Idle time in thousandths of the total, or 0 if no time passed.
    pub(crate) fn idle_permille(self) -> u64 {
        self.idle.saturating_mul(1000) / self.total.max(1)
    }
}

/// The machine that figures were taken on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Machine {
    /// Name of the processor.
    pub(crate) processor: String,
    /// CPUs of the machine.
    pub(crate) cpus: usize,
    /// Release of the kernel.
    pub(crate) kernel: String,
}

impl std::fmt::Display for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { processor, cpus, kernel } = self;
        write!(f, "{processor}, {cpus} cpus, Linux {kernel}")
    }
}

impl Machine {
    /// Describes this machine. Missing names appear as `unknown`.
    pub(crate) fn this() -> Self {
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        Self::parse(&fs::read_to_string("/proc/cpuinfo").unwrap_or_default(), &kernel)
    }

    fn parse(cpuinfo: &str, kernel: &str) -> Self {
        let unknown = |text: &str| match text.trim() {
            "" => "unknown".to_owned(),
            known => known.to_owned(),
        };
        let values = |name: &'static str| {
            cpuinfo.lines().filter_map(move |line| {
                let (key, value) = line.split_once(':')?;
                (key.trim() == name).then_some(value)
            })
        };
        Self {
            processor: unknown(values("model name").next().unwrap_or_default()),
            cpus: values("processor").count(),
            kernel: unknown(kernel),
        }
    }
}

/// The first number of a `schedstat`: nanoseconds on a CPU.
fn parse_schedstat(text: &str) -> Option<u64> {
    text.split_ascii_whitespace().next()?.parse().ok()
}

/// Parses the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq and steal.
/// The guest times that follow are already included in user and nice.
fn parse_stat(text: &str) -> Option<MachineTime> {
    const COLUMNS: usize = 8;
    let line = text.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let columns = line.split_ascii_whitespace().take(COLUMNS).map(str::parse);
    let times: Vec<u64> = columns.collect::<Result<_, _>>().ok()?;
    let [_, _, _, idle, iowait, ..] = *times.as_slice() else { return None };
    let total = times.iter().fold(0, |sum: u64, time| sum.saturating_add(*time));
    Some(MachineTime { idle: idle.saturating_add(iowait), total })
}

/// The value of `field` in a `status`.
fn status_field<'t>(text: &'t str, field: &str) -> Option<&'t str> {
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).map(str::trim)
}

/// A size in a `status`, in bytes.
fn parse_bytes(text: &str, field: &str) -> Option<u64> {
    let kib: u64 = status_field(text, field)?.strip_suffix("kB")?.trim_end().parse().ok()?;
    kib.checked_mul(BYTES_PER_KIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_the_first_number_of_a_schedstat() {
        assert_eq!(parse_schedstat("1234567 89 10\n"), Some(1_234_567));
        assert_eq!(parse_schedstat("\n"), None);
        assert_eq!(parse_schedstat("-1 0 0"), None);
    }

    #[test]
    fn a_thread_that_exits_does_not_hide_the_activity_of_others() {
        let process = |threads: [(&str, u64); 2]| {
            ProcessActivity(threads.map(|(id, cpu_ns)| (PathBuf::from(id), cpu_ns)).into())
        };
        let increase = process([("1", 7), ("3", 1)]).cpu_ns_since(&process([("1", 5), ("2", 100)]));
        assert_eq!(increase, 3);
    }

    #[test]
    fn resident_memory_is_read_from_a_status() {
        let parse_rss = |text| parse_bytes(text, "VmRSS");
        let status = "Name:\trlnode\nVmPeak:\t  999999 kB\nVmRSS:\t   12345 kB\nThreads:\t3\n";
        assert_eq!(parse_rss(status), Some(12345 * 1024));
        assert_eq!(parse_rss("Name:\tzombie\nThreads:\t1\n"), None);
        assert_eq!(parse_rss("VmRSS:\t 12 pages\n"), None);
    }

    #[test]
    fn the_datagrams_are_found_by_their_heading() {
        let text = "Tcp: OutSegs\nTcp: 1\nUdp: InDatagrams OutDatagrams\nUdp: 88 89\n";
        assert_eq!(parse_datagrams_sent(text), Some(89));
        assert_eq!(parse_datagrams_sent("Udp: InDatagrams\nUdp: 88\n"), None);
    }

    #[test]
    fn idle_time_includes_iowait() {
        let stat = "cpu  10 5 20 100 7 1 2 55 10 0\ncpu0 1 1 1 1 1 1 1 1 1 1\nintr 5\n";
        let time = parse_stat(stat).unwrap();
        assert_eq!(time, MachineTime { idle: 107, total: 200 });
        let later = MachineTime { idle: 137, total: 300 }.since(time);
        assert_eq!(later.idle_permille(), 300);
        assert_eq!(MachineTime::default().idle_permille(), 0);
        assert_eq!(parse_stat("cpu  1 2\n"), None);
        assert_eq!(parse_stat("cpu  1 2 3 x 5\n"), None);
        assert_eq!(parse_stat(""), None);
        assert!(MachineTime::now().unwrap().total > 0);
    }

    #[test]
    fn parses_the_processor_and_counts_cpus() {
        let cpuinfo = "processor\t: 0\nmodel name\t: Some CPU\n\nprocessor\t: 1\n\
                       model name\t: Some CPU\n";
        let machine = Machine::parse(cpuinfo, "6.1.0\n");
        assert_eq!(machine.processor, "Some CPU");
        assert_eq!(machine.cpus, 2);
        assert_eq!(machine.kernel, "6.1.0");
        assert_eq!(Machine::parse("", "").processor, "unknown");
    }

    #[test]
    fn this_process_uses_cpu_and_holds_memory() {
        let pid = rustix::process::getpid();
        assert!(cpu_ns(pid).unwrap() > 0);
        let spun = std::thread::Builder::new().name("spinner".into()).spawn(move || {
            // The kernel's listing can skip a thread while the threads of other tests exit.
            let own_ns = || (0..10).find_map(|_| thread_cpu_ns(pid, "spinner").ok()).unwrap();
            while own_ns() == 0 {}
            own_ns() <= cpu_ns(pid).unwrap()
        });
        assert!(spun.unwrap().join().unwrap());
        assert!(thread_cpu_ns(pid, "missing").unwrap_err().to_string().contains("`missing`"));
        assert!(rss_bytes(pid).unwrap() > 0);
    }
}
