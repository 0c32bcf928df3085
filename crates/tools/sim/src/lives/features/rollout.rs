//! Gives the hosts an edited file one by one, and sometimes takes it back.

use std::collections::VecDeque;
use std::rc::Rc;

use super::billing::{MIDNIGHT, OTHER_DAYS};
use super::file::FeatureFile;
use crate::clock::{MS, SECOND};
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
    /// The last host gets its file no earlier than this.
    last_step_ns: u64,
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
            last_step_ns: 0,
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

    /// Changes the billing days that are about to come. The last host is cut off, and gets the table
    /// only after the old day. Chance alone would hardly ever bring these together.
    pub(super) fn begin_too_late(&mut self, driver: &mut LifeDriver) {
        let day = driver.rng.one_of(&OTHER_DAYS);
        self.begin(driver, Rc::new(self.file.with_day_changed(MIDNIGHT.day, day)));
        let (last, _) = *self.steps.back().expect("a cluster has hosts");
        let for_ns = driver.rng.between(4, 7) * SECOND;
        driver.cut_off(last, for_ns);
        self.last_step_ns = driver.simulation.now_ns + driver.rng.between(3, 8) * SECOND;
    }

    pub(super) fn is_step_due(&self, now_ns: u64) -> bool {
        let is_held_back = self.steps.len() == 1 && now_ns < self.last_step_ns;
        !self.is_done() && !is_held_back && self.next_step_ns <= now_ns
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
    hosts.sort_by_cached_key(|_| driver.rng.next_u64());
    hosts
}
