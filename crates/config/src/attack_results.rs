//! The worst overshoot that the simulator has found, with and without injected faults.
//!
//! These figures are measurements. `limiter::internals::bound` has the proven ceiling.
//!
//! `rlnode-sim found` generates this file from the results of `rlnode-sim attack`. The simulator's
//! tests rerun every result.

/// The worst known overshoot in any window, for one family of runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Find {
    /// The overshoot for bursts of 100 units or more, in thousandths of the burst, rounded up.
    pub permille: u32,
    /// The class of the run that produced `permille`, for `rlnode-sim replay`.
    pub class: &'static str,
    /// The seed of that run.
    pub seed: u64,
    /// The overshoot for bursts below 100 units, in units, rounded up.
    pub units: u32,
    /// The class of the run that produced `units`.
    pub units_class: &'static str,
    /// The seed of that run.
    pub units_seed: u64,
}

/// The worst known overshoots for one cluster size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Worst {
    /// The number of members.
    pub members: usize,
    /// For `balanced` limits, while all members reach each other.
    pub undisturbed: Find,
    /// For `balanced` limits, with up to four partitions, crashes, pauses or restarts within a few
    /// seconds.
    pub disturbed: Find,
}

/// The provenance of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Searched {
    /// The day, as year, month and day.
    pub date: &'static str,
    /// The commit of the code that was searched.
    pub commit: &'static str,
    /// The number of simulated runs.
    pub runs: u64,
}

/// The worst known overshoots, in ascending order of cluster size.
pub const WORST: [Worst; 7] = [
    Worst {
        members: 2,
        undisturbed: Find {
            permille: 109,
            class: "undisturbed",
            seed: 48,
            units: 6,
            units_class: "undisturbed",
            units_seed: 57,
        },
        disturbed: Find {
            permille: 999,
            class: "disturbed",
            seed: 802,
            units: 99,
            units_class: "disturbed",
            units_seed: 802,
        },
    },
    Worst {
        members: 3,
        undisturbed: Find {
            permille: 135,
            class: "undisturbed",
            seed: 500,
            units: 12,
            units_class: "undisturbed",
            units_seed: 1,
        },
        disturbed: Find {
            permille: 999,
            class: "disturbed",
            seed: 802,
            units: 99,
            units_class: "disturbed",
            units_seed: 802,
        },
    },
    Worst {
        members: 5,
        undisturbed: Find {
            permille: 105,
            class: "undisturbed",
            seed: 20,
            units: 4,
            units_class: "undisturbed",
            units_seed: 601,
        },
        disturbed: Find {
            permille: 999,
            class: "disturbed",
            seed: 802,
            units: 99,
            units_class: "disturbed",
            units_seed: 802,
        },
    },
    Worst {
        members: 7,
        undisturbed: Find {
            permille: 92,
            class: "undisturbed",
            seed: 500,
            units: 4,
            units_class: "undisturbed",
            units_seed: 57,
        },
        disturbed: Find {
            permille: 1422,
            class: "disturbed",
            seed: 600,
            units: 129,
            units_class: "disturbed",
            units_seed: 801,
        },
    },
    Worst {
        members: 10,
        undisturbed: Find {
            permille: 52,
            class: "undisturbed",
            seed: 600,
            units: 9,
            units_class: "undisturbed",
            units_seed: 501,
        },
        disturbed: Find {
            permille: 1843,
            class: "disturbed",
            seed: 0,
            units: 186,
            units_class: "disturbed",
            units_seed: 1,
        },
    },
    Worst {
        members: 32,
        undisturbed: Find {
            permille: 56,
            class: "undisturbed",
            seed: 20,
            units: 1,
            units_class: "undisturbed",
            units_seed: 21,
        },
        disturbed: Find {
            permille: 979,
            class: "disturbed",
            seed: 300,
            units: 0,
            units_class: "disturbed",
            units_seed: 301,
        },
    },
    Worst {
        members: 50,
        undisturbed: Find {
            permille: 0,
            class: "undisturbed",
            seed: 0,
            units: 0,
            units_class: "undisturbed",
            units_seed: 1,
        },
        disturbed: Find {
            permille: 500,
            class: "disturbed",
            seed: 0,
            units: 0,
            units_class: "disturbed",
            units_seed: 17,
        },
    },
];

/// The provenance of [`WORST`].
pub const SEARCHED: Searched = Searched { date: "2027-01-05", commit: "39eb67c9", runs: 238_870 };

/// Returns the entry with the greatest `figure`, among the sizes up to `members` rounded up to the
/// next searched size. Above the largest size, all entries count.
///
/// Smaller sizes count because the search effort differed between sizes: an overshoot of a small
/// cluster may also occur in a larger one.
pub fn worst_found(members: usize, figure: impl Fn(&Worst) -> u32) -> &'static Worst {
    let nearest = WORST.iter().take_while(|worst| worst.members < members).count();
    let sizes = &WORST[..=nearest.min(WORST.len() - 1)];
    sizes.iter().max_by_key(|worst| figure(worst)).unwrap_or(&WORST[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_up_to_the_nearest_from_above_count() {
        let members = |worst: &Worst| u32::try_from(worst.members).unwrap();
        let sizes = [0, 1, 2, 4, 8, 10, 11, 50, 51, 128];
        let largest = sizes.map(|size| worst_found(size, members).members);
        assert_eq!(largest, [2, 2, 2, 5, 10, 10, 32, 50, 50, 50]);
        assert!(
            sizes.map(|size| worst_found(size, |worst| 100 - members(worst)).members) == [2; 10]
        );
    }

    #[test]
    fn sizes_ascend() {
        assert!(WORST.windows(2).all(|pair| pair[0].members < pair[1].members));
    }
}
