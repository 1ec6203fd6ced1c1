//! The standard `process_*` metrics.

use std::{
    fmt, fs,
    time::{Duration, SystemTime},
};

use crate::exposition::Exposition;

/// The unit of CPU time in `/proc`. Linux reports 100 ticks per second on all supported architectures.
const TICK_MILLISECONDS: u64 = 10;

/// Writes the process metrics. Those that need `/proc` are omitted on other systems.
pub(crate) fn write(out: &mut Exposition<'_>, started: SystemTime) -> fmt::Result {
    let started = started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    out.gauge("process_start_time_seconds", "The Unix time at which the process started.", started)?;
    if let Some(time) = fs::read_to_string("/proc/self/stat").ok().and_then(|stat| cpu_time(&stat)) {
        out.counters("process_cpu_seconds_total", "User and system CPU time.")?.add(&[], time)?;
    }
    if let Some(bytes) = fs::read_to_string("/proc/self/status").ok().and_then(|status| resident_bytes(&status)) {
        out.gauge("process_resident_memory_bytes", "Resident memory.", bytes)?;
    }
    Ok(())
}

fn cpu_time(stat: &str) -> Option<Duration> {
    // The second field is the program's name, which may contain spaces. `utime` and `stime` are fields 14 and 15.
    let mut ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).map(|field| field.parse::<u64>().ok());
    let (user, system) = (ticks.next()??, ticks.next()??);
    Some(Duration::from_millis(user.checked_add(system)?.checked_mul(TICK_MILLISECONDS)?))
}

fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_formats_of_proc() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 100 0 0 0 250 50 9 9 20 0 1 0";
        assert_eq!((cpu_time(stat), cpu_time("7 (a) S 1")), (Some(Duration::from_secs(3)), None));
        assert_eq!(resident_bytes("VmHWM:\t 9 kB\nVmRSS:\t    2 kB\n"), Some(2048));
    }
}
