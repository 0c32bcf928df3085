//! Gives the hosts an edited file one by one, and sometimes takes it back.

use std::collections::VecDeque;
use std::rc::Rc;

use compact::CompactSort;

use super::billing::{MIDNIGHT_DAY, OTHER_DAYS};
use super::file::FeatureFile;
use crate::clock::{MS, SECOND};
use crate::lives::client::LifeClient;
use crate::lives::drive::LifeDriver;

pub(super) struct Rollout {
    /// The file that all hosts will have in the end.
    pub(super) file: Rc<FeatureFile>,
    previous: Rc<FeatureFile>,
    /// The hosts that are still to get a file, in their order.
    steps: VecDeque<(usize, Rc<FeatureFile>)>,
    next_step_ns: u64,
    /// The chance that a host restarts for its file, instead of reloading it.
    restart_ppm: u64,
    /// This many hosts come last, and get their file no earlier than `late_ns`.
    late_hosts: usize,
    late_ns: u64,
}

impl Rollout {
    pub(super) fn new(file: Rc<FeatureFile>) -> Self {
        let previous = Rc::clone(&file);
        Self {
            file,
            previous,
            steps: VecDeque::new(),
            next_step_ns: 0,
            restart_ppm: 0,
            late_hosts: 0,
            late_ns: 0,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.steps.is_empty()
    }

    /// Begins to roll out a random edit, or the previous file.
    pub(super) fn begin_any(&mut self, driver: &mut LifeDriver) {
        if driver.rng.chance(250_000) {
            return self.begin(driver, Rc::clone(&self.previous));
        }
        let edited = Rc::new(self.file.edited(&mut driver.rng));
        if driver.rng.chance(700_000) {
            return self.begin(driver, edited);
        }
        let mut hosts = shuffled_hosts(driver);
        hosts.truncate(1 + driver.rng.index(hosts.len() - 1));
        for file in [&edited, &self.file] {
            self.steps.extend(hosts.iter().map(|node| (*node, Rc::clone(file))));
        }
        driver.tally.undone += 1;
    }

    pub(super) fn begin(&mut self, driver: &mut LifeDriver, file: Rc<FeatureFile>) {
        self.steps.extend(shuffled_hosts(driver).into_iter().map(|node| (node, Rc::clone(&file))));
        self.previous = std::mem::replace(&mut self.file, file);
        self.restart_ppm = driver.rng.one_of(&[0, 0, 0, 500_000]);
    }

    /// Changes the billing days that are about to come. One host is cut off, and either it or all the
    /// others get the table only after the old day. Chance alone would hardly bring these together.
    pub(super) fn begin_too_late(&mut self, driver: &mut LifeDriver) {
        let day = driver.rng.one_of(&OTHER_DAYS);
        self.begin(driver, Rc::new(self.file.with_day_changed(MIDNIGHT_DAY, day)));
        let others = self.steps.len() - 1;
        let is_alone_late = driver.rng.chance(500_000);
        let (cut_off, _) = self.steps[if is_alone_late { others } else { 0 }];
        let for_ns = driver.rng.between(4, 7) * SECOND;
        driver.cut_off(cut_off, for_ns);
        self.late_hosts = if is_alone_late { 1 } else { others };
        self.late_ns = driver.simulation.now_ns + driver.rng.between(3, 8) * SECOND;
    }

    /// Connects a customer with a billing day to a node. Most calls go to a host that waits for its
    /// table, because a merge starts from the side that has spent more.
    pub(super) fn billed_client<'d>(&self, driver: &'d mut LifeDriver) -> Option<LifeClient<'d>> {
        match self.held_back(driver.simulation.now_ns) {
            Some(node) if driver.rng.chance(700_000) => driver.client(node),
            _ => driver.any_client(),
        }
    }

    /// The next host, if it must still wait for its file.
    fn held_back(&self, now_ns: u64) -> Option<usize> {
        let (node, _) = self.steps.front()?;
        (self.steps.len() <= self.late_hosts && now_ns < self.late_ns).then_some(*node)
    }

    pub(super) fn is_step_due(&self, now_ns: u64) -> bool {
        !self.is_done() && self.held_back(now_ns).is_none() && self.next_step_ns <= now_ns
    }

    /// Gives the next host its file. A host that is down or paused loads it later.
    pub(super) fn advance(&mut self, driver: &mut LifeDriver) {
        let (node, file) = self.steps.pop_front().expect("a step is due");
        let old = driver.hosts[node].file.replace(Rc::clone(&file)).expect("the host has a file");
        for (index, entry) in
            file.limits.iter().enumerate().filter(|(at, it)| **it != old.limits[*at])
        {
            driver.narrate(node, || format!("gets limit {index}: {entry}"));
        }
        if driver.rng.chance(self.restart_ppm) {
            let hands_over = driver.rng.chance(500_000);
            driver.stop(node, hands_over).expect("every file compiles");
        }
        self.next_step_ns =
            driver.simulation.now_ns + driver.rng.one_of(&[20, 40, 300, 2_000]) * MS;
    }
}

fn shuffled_hosts(driver: &mut LifeDriver) -> Vec<usize> {
    let mut hosts: Vec<_> = (0..driver.hosts.len()).collect();
    hosts.compact_sort_by_cached_key(|_| driver.rng.next_u64());
    hosts
}
