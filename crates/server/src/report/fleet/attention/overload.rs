//! Describes a node that does not keep up with its checks.

use serving::node::overload::{Overload, STARVED_MS};

use super::{Findings, Kind};

impl Findings {
    pub(super) fn of_overload(&mut self, name: &str, overload: &Overload) {
        let Overload { is_dropping, is_starved, backlogs } = overload;
        let remedy = match (is_starved, backlogs.is_empty(), is_dropping) {
            (false, true, false) => return,
            (true, ..) => {
                "give it more CPU, and check its quota, steal time and swap; or send it fewer checks"
            }
            (false, false, _) => {
                "give it more CPU, or send it fewer checks; if it has idle cores, spread the checks \
                 over more connections, because one socket uses one core"
            }
            // The node catches up between the bursts. `rlnode restart` would keep the small buffers.
            (false, true, true) => {
                "raise `net.core.rmem_max` to 4194304, then stop and start the node; if it is that \
                 high already, give the node more CPU"
            }
        };
        let listeners = Vec::from_iter(backlogs.iter().map(|it| format!("`{it}`"))).join(", ");
        let symptoms = [
            is_dropping.then(|| "its UDP sockets drop datagrams".to_owned()),
            (!backlogs.is_empty()).then(|| format!("the queue at {listeners} does not drain")),
            is_starved.then(|| format!("new checks wait over {STARVED_MS} ms for a worker")),
        ];
        let symptoms = Vec::from_iter(symptoms.into_iter().flatten()).join(", and ");
        let problem =
            format!("does not keep up with its checks, so requests may pass unchecked: {symptoms}");
        self.add(Kind::Overloaded, name, problem, remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::super::of_overload;
    use super::*;

    #[test]
    fn each_symptom_is_named_and_the_deepest_cause_has_the_remedy() {
        let text = |overload: &Overload| of_overload("a", overload).expect("a problem").to_string();
        let mut overload = Overload::default();
        assert_eq!(of_overload("a", &overload), None);
        overload.is_dropping = true;
        assert!(text(&overload).contains("drop datagrams; raise `net.core.rmem_max`"));
        overload.backlogs = vec!["udp".into(), "http".into()];
        assert!(text(&overload).contains("datagrams, and the queue at `udp`, `http` does not"));
        assert!(text(&overload).contains("more connections"));
        overload.is_starved = true;
        assert!(text(&overload).contains("50 ms for a worker; give it more CPU, and check"));
    }
}
