//! `rlnode-sim`: prints the accuracy tables, searches for failures and attacks, and replays runs.

use std::io::Write;
use std::process::ExitCode;

use limiter::WhenLate;
use limiter::internals::{BucketState, Leeway};
use sim::attack::finds::{AttackFinds, SIZES};
use sim::attack::{Attack, AttackSearch, BurstScale, Effort, Family};
use sim::clock::{MS, SECOND};
use sim::fleet::FleetTable;
use sim::gateway::GatewayLoad;
use sim::search::{self, Class, SearchOptions};
use sim::suite::Suite;
use sim::workload::Arrival;
use sim::{Mode, RunRecord, Scenario, SimAlgorithm, Simulation, gateway, lives, simulate, table};

/// Time between two lines of levels in a replay, in ns.
const PROBE_EVERY_NS: u64 = 1_000_000;

const USAGE: &str = "rlnode-sim runs whole clusters on virtual clocks and a virtual network.

  rlnode-sim table [REQUIREMENT...] [N=SIZE...] [--mode NAME]
      Print the accuracy tables, or only the requirements with these numbers.
      Exit with 1 if a figure misses its bound or a run breaks an invariant.
      `algorithms` selects the table that runs the same workloads under each algorithm.
  rlnode-sim fleet [LIMIT...] [N=SIZE...] [OPTION...] [--algorithm NAME] [--mode NAME]
      Measure needless denials, overshoot and messages under many keys, with honest bursts.
      By default it runs 5/15m, 10/s, 100/min and 100/s on 3, 8 and 16 members. Options:
        zipf, new                   only Zipf over 100,000 keys, or only a stream of new keys
        checks=K                    per second and member; 10,000 for zipf and 300 for new
        lan, rtt=MS                 the round trip; a LAN has 0.5 ms and is the default
        fixed, needed               the callers' wait: 8 ms (default on a LAN), or the needed one
        seconds=K seed=K            the length of the load, 4 by default, and its seed
        stall, three-stalls, death, lag, slow-link, loss, far
                                    a sick host; the table then shows what the others suffer
        floods                      instead of zipf or new: keys that flood while a host is sick
        skipping, waiting           what members do about late peers; they skip by default
  rlnode-sim search SEEDS [FIRST] [N=SIZE...] [CLASS...] [--algorithm NAME] [--mode NAME] [--skew MS]
      Check the invariants in random scenarios: by default every size and class, with a token
      bucket. --skew sets the largest offset between wall clocks.
  rlnode-sim gateways SEEDS [FIRST]
      Check in random scenarios that reservations lose no unit and no slot, and free none twice.
  rlnode-sim lives SEEDS [FIRST]
      Check in random scenarios that usage counts once across restarts, handovers and partitions,
      also with lockouts, billing days and changing quotas.
  rlnode-sim fingerprints SUITE SEEDS [FIRST]
      Print the seed, the fingerprint and the number of events of each run of a suite:
      search, gateways, lives or sampling.
  rlnode-sim events SUITE SEED
      Print each event that the fingerprint of one run covers.
  rlnode-sim attack SEEDS [FIRST] [N=SIZE...] [OPTION...]
      Search for the schedules with the worst overshoot, by hill climbing. Options:
        undisturbed, disturbed      only without or with faults
        large, small                only this size of burst
        draws=K steps=K             random attacks and mutations per climb
        burst=K                     the largest burst to attack
        in-step                     put the sync rounds in step; by default the seed sets them
        overdraft=K, late           attack a limit with these settings; the figures then leave out
                                    their price, and must not exceed the committed finds
        known                       also start from the committed finds
        --as-data date=D commit=C   print a new crates/sim/src/attack/finds.txt
  rlnode-sim found
      Print crates/config/src/attack_results.rs, generated from the committed finds.
  rlnode-sim replay SIZE CLASS SEED [--algorithm NAME] [--mode NAME] [--skew MS]
      Replay a run of the search or a committed find, and print the events of its nodes.
  rlnode-sim replay gateways SEED
      Replay a run with gateways, and print its operations and the usage on each node.
  rlnode-sim replay lives SEED
      Replay a run of `lives`, and print its faults, its answers and the events of its nodes.
  rlnode-sim replay 'N=...' [--algorithm NAME]
      Replay an attack from its text.

Default sizes:   2, 3, 5, 7, 10, 32, 50 (tables omit 7 and 32)
Search classes:  fault-free, delays, large-costs, faults, clients
Modes:           default, balanced (tables and searches run both, and a replay the first)
Suites:          search, gateways, lives, sampling
Attack classes:  undisturbed, disturbed
Algorithms:      token-bucket, leaky-bucket, leaky-queue, fixed-window, sliding-window, sliding-log
";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let mut out = std::io::stdout();
    let mut emit = |line: &str| {
        // The reader may have closed the pipe, which is not a failure.
        let _gone = writeln!(out, "{line}").and_then(|()| out.flush());
    };
    match run(&words, &mut emit) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(violations) => {
            emit(&format!("{violations} broken"));
            ExitCode::FAILURE
        }
        Err(message) => {
            emit(&format!("{message}\n\n{USAGE}"));
            ExitCode::from(2)
        }
    }
}

/// Runs the command in `words` and returns the number of violations.
fn run(words: &[String], emit: &mut impl FnMut(&str)) -> Result<u64, String> {
    let (command, words) = words.split_first().ok_or("missing command")?;
    let (options, modes, words) = options(words)?;
    let sizes: Vec<usize> = words.iter().filter_map(|word| size(word)).collect();
    let rest: Vec<String> = words.iter().filter(|word| size(word).is_none()).cloned().collect();
    match command.as_str() {
        "table" => {
            let sizes = if sizes.is_empty() { table::SIZES.to_vec() } else { sizes };
            table::print(&rest, &sizes, &modes, emit).map(|findings| findings as u64)
        }
        "fleet" => FleetTable::parse(&rest, sizes, modes, options.algorithm)?.print(emit),
        "search" => {
            let numbers: Vec<u64> = rest.iter().filter_map(|word| word.parse().ok()).collect();
            let words = rest.iter().filter(|word| word.parse::<u64>().is_err());
            let classes: Vec<Class> = words.map(|word| class(word)).collect::<Result<_, _>>()?;
            let classes = if classes.is_empty() { Class::ALL.to_vec() } else { classes };
            let sizes = if sizes.is_empty() { SIZES.to_vec() } else { sizes };
            let seeds = *numbers.first().ok_or("missing number of seeds")?;
            let first = numbers.get(1).copied().unwrap_or(0);
            search::search(options, &sizes, &classes, &modes, (first, seeds), emit)
        }
        "gateways" => gateway::search(seeds(command, &rest)?, emit),
        "lives" => lives::search(seeds(command, &rest)?, emit),
        "fingerprints" => fingerprints(&rest, emit),
        "events" => events(&rest, emit),
        "attack" => attack(&rest, sizes, emit),
        "found" => {
            let finds = AttackFinds::committed()?;
            emit(finds.code()?.trim_end());
            Ok(0)
        }
        "replay" if let Some(text) = words.iter().find(|word| word.contains(' ')) => {
            replay(Attack::parse(text)?.scenario_with_quiet_end().by(options.algorithm), emit)
        }
        "replay"
            if let [class, number] = &rest[..]
                && class == "gateways" =>
        {
            replay_gateways(gateway::scenario(seed(number)?), emit)
        }
        "replay"
            if let [class, number] = &rest[..]
                && class == "lives" =>
        {
            let run = lives::run(seed(number)?, true)?;
            run.story.iter().for_each(|line| emit(line));
            run.violations.iter().for_each(|what| emit(&format!("BROKEN: {what}")));
            Ok(run.violations.len() as u64)
        }
        "replay" => {
            let [size, word, number] = rest.as_slice() else {
                return Err("`replay` needs a size, a class and a seed".into());
            };
            let size = size.parse().map_err(|_| format!("`{size}` is not a cluster size"))?;
            let seed = seed(number)?;
            if Family::from_word(word).is_none() {
                return replay(options.scenario(size, class(word)?, seed), emit);
            }
            let finds = AttackFinds::committed()?;
            let none = || format!("no committed find matches `{size} {word} {seed}`");
            let find = finds.named(size, word, seed).ok_or_else(none)?;
            replay(find.scenario().by(options.algorithm), emit)
        }
        other => Err(format!("unknown command `{other}`")),
    }
}

/// Parses `--algorithm`, `--mode` and `--skew`. Also returns the modes of a table, and the remaining arguments.
fn options(words: &[String]) -> Result<(SearchOptions, Vec<Mode>, Vec<String>), String> {
    let mut modes = Mode::ALL.to_vec();
    let mut options = SearchOptions::of(SimAlgorithm::TokenBucket);
    let mut rest = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("`{word}` needs a value"));
        match word.as_str() {
            "--algorithm" => {
                let name = value()?;
                options.algorithm = SimAlgorithm::from_word(name)
                    .ok_or_else(|| format!("unknown algorithm `{name}`"))?;
            }
            "--mode" => {
                let name = value()?;
                options.mode =
                    Mode::from_word(name).ok_or_else(|| format!("unknown mode `{name}`"))?;
                modes = vec![options.mode];
            }
            "--skew" => {
                let ms = value()?;
                options.skew_ms = ms.parse().map_err(|_| format!("`{ms}` is not a time in ms"))?;
            }
            _ => rest.push(word.clone()),
        }
    }
    Ok((options, modes, rest))
}

/// The size in `N=SIZE`.
fn size(word: &str) -> Option<usize> {
    word.strip_prefix("N=")?.parse().ok()
}

fn seed(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("`{word}` is not a seed"))
}

/// Parses the `SEEDS [FIRST]` of `command`.
fn seeds(command: &str, words: &[String]) -> Result<std::ops::Range<u64>, String> {
    match words.iter().map(|word| seed(word)).collect::<Result<Vec<_>, _>>()?[..] {
        [seeds] => Ok(0..seeds),
        [seeds, first] => Ok(first..first.saturating_add(seeds)),
        _ => Err(format!("`{command}` needs a number of seeds, and may have the first seed")),
    }
}

fn class(word: &str) -> Result<Class, String> {
    Class::from_word(word).ok_or_else(|| format!("unknown class `{word}`"))
}

fn suite(word: &str) -> Result<Suite, String> {
    Suite::from_word(word).ok_or_else(|| format!("unknown suite `{word}`"))
}

fn fingerprints(words: &[String], emit: &mut impl FnMut(&str)) -> Result<u64, String> {
    let (name, numbers) = words.split_first().ok_or("`fingerprints` needs a suite")?;
    let suite = suite(name)?;
    for seed in seeds("fingerprints", numbers)? {
        let fingerprint = suite.fingerprint(seed, false)?;
        emit(&format!("{seed} {:016x} {}", fingerprint.hash(), fingerprint.events()));
    }
    Ok(0)
}

fn events(words: &[String], emit: &mut impl FnMut(&str)) -> Result<u64, String> {
    let [name, number] = words else {
        return Err("`events` needs a suite and a seed".into());
    };
    for line in suite(name)?.fingerprint(seed(number)?, true)?.lines() {
        emit(line);
    }
    Ok(0)
}

fn attack(words: &[String], sizes: Vec<usize>, emit: &mut impl FnMut(&str)) -> Result<u64, String> {
    let mut finds = AttackFinds::committed()?;
    let mut session = AttackSearch {
        sizes: if sizes.is_empty() { SIZES.to_vec() } else { sizes },
        families: Vec::new(),
        scales: Vec::new(),
        seeds: (0, 0),
        effort: Effort {
            draws: 60,
            steps: 240,
            burst_max: u64::MAX,
            is_in_step: false,
            leeway: Leeway::default(),
        },
        is_from_known: false,
    };
    let (mut numbers, mut is_data) = (Vec::new(), false);
    for word in words {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        let number = || value.parse().map_err(|_| format!("`{word}` needs a number"));
        match name {
            "draws" => session.effort.draws = number()?,
            "steps" => session.effort.steps = number()?,
            "burst" => session.effort.burst_max = number()?,
            "overdraft" => {
                let units = u32::try_from(number()?);
                session.effort.leeway.overdraft =
                    units.map_err(|_| format!("`{word}` is too large"))?;
            }
            "in-step" => session.effort.is_in_step = true,
            "late" => session.effort.leeway.when_late = WhenLate::Allow,
            "date" => finds.searched.date = value.into(),
            "commit" => finds.searched.commit = value.into(),
            "known" => session.is_from_known = true,
            "--as-data" => is_data = true,
            _ if let Ok(number) = name.parse() => numbers.push(number),
            _ if let Some(family) = Family::from_word(name) => session.families.push(family),
            _ if let Some(scale) = BurstScale::from_word(name) => session.scales.push(scale),
            _ => return Err(format!("unknown attack option `{word}`")),
        }
    }
    all_if_none(&mut session.families, &Family::ALL);
    all_if_none(&mut session.scales, &BurstScale::ALL);
    let seeds = *numbers.first().ok_or("missing number of seeds")?;
    session.seeds = (numbers.get(1).copied().unwrap_or(0), seeds);
    if is_data {
        // A stored figure from older rules would keep a worse attack out.
        finds = finds.measured()?;
    }
    let violations = session.run(&mut finds, |line| {
        // Progress lines become comments in the data.
        emit(&if is_data { format!("# {}", line.replace('\n', "\n# ")) } else { line.to_owned() });
    })?;
    if is_data {
        emit(finds.measured()?.to_string().trim_end());
    }
    Ok(violations)
}

fn all_if_none<T: Copy>(some: &mut Vec<T>, all: &[T]) {
    if some.is_empty() {
        some.extend_from_slice(all);
    }
}

fn replay(mut scenario: Scenario, emit: &mut impl FnMut(&str)) -> Result<u64, String> {
    scenario.probes =
        (1..scenario.last_ns() / PROBE_EVERY_NS).map(|k| k * PROBE_EVERY_NS).collect();
    scenario.keep_notes = true;
    let (record, report) = simulate(&scenario)?;
    emit_notes(&scenario, &record, emit);
    for (request, outcome) in
        record.requests.iter().zip(&record.outcomes[scenario.arrivals.len()..])
    {
        let Arrival { at_ns, node, key, cost } = request;
        let answer = match (outcome.allowed, outcome.share) {
            (true, _) => "admitted".into(),
            (false, true) => format!("share, wait {} ms", outcome.retry_ns / MS),
            (false, false) => format!("limit, wait {} ms", outcome.retry_ns / MS),
        };
        emit(&format!("{} ms node {node}: key {key}, cost {cost}: {answer}", at_ns / MS));
    }
    let per_unit = i128::from(record.overshoot[0].per_unit);
    for probe in &record.probes {
        let levels: Vec<i128> = probe.levels.iter().map(|level| level / per_unit).collect();
        let at_ms = probe.at_ns / 1_000_000;
        emit(&format!("{at_ms} ms: {} left, nodes have {levels:?}", probe.truth / per_unit));
        for (node, state) in probe.states.iter().enumerate().filter(|(_, it)| it.has_entry) {
            let BucketState { flying, allowance, unpublished, in_flight, earmarked, .. } = state;
            let (own, others) = (state.demand, state.demand_of_peers);
            emit(&format!(
                "  node {node}: {flying} of {allowance} in flight ({unpublished} unpublished, \
                 {in_flight} unacknowledged, {earmarked} reserved), demand {own}, of peers {others}"
            ));
        }
    }
    let violations = emit_violations(&record, emit);
    emit(&format!("{report:#?}\ntrace {:016x}", record.fingerprint.hash()));
    Ok(violations)
}

fn replay_gateways(mut scenario: Scenario, emit: &mut impl FnMut(&str)) -> Result<u64, String> {
    scenario.keep_notes = true;
    let record = Simulation::run(scenario.clone())?;
    if let Some(GatewayLoad { slots, lease_ns, on_expiry, .. }) = &scenario.gateways {
        emit(&format!("{slots} slots, a lease of {} ms, on expiry: {on_expiry:?}", lease_ns / MS));
    }
    emit_notes(&scenario, &record, emit);
    let violations = emit_violations(&record, emit);
    emit(&format!("{}\ntrace {:016x}", record.gateways, record.fingerprint.hash()));
    Ok(violations)
}

fn emit_notes(scenario: &Scenario, record: &RunRecord, emit: &mut impl FnMut(&str)) {
    emit(&format!("{:?}", scenario.truth));
    emit(&format!("{:?}", scenario.script));
    emit(&format!("{:?}", scenario.links));
    for (at_ns, node, event) in &record.notes {
        let at_ms = record.scenario_ns(*at_ns) / (SECOND.cast_signed() / 1000);
        emit(&format!("{at_ms} ms node {node}: {event}"));
    }
}

/// Prints the violations and returns their number.
fn emit_violations(record: &RunRecord, emit: &mut impl FnMut(&str)) -> u64 {
    for (at_ns, what) in &record.violations {
        emit(&format!("BROKEN at {} ms: {what}", at_ns / 1_000_000));
    }
    for what in &record.stuck {
        emit(&format!("STUCK: {what}"));
    }
    (record.violations.len() + record.stuck.len()) as u64
}
