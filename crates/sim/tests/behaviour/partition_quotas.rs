//! Partition quotas are whole units that sum to the limit, however the cluster splits.

use limiter::internals::{Members, View, ViewMember, member_id};
use rng::Rng;

#[test]
fn the_quotas_of_disjoint_groups_sum_to_the_limit() {
    let mut rng = Rng::new(1);
    for round in 0..2_000 {
        let size = rng.between(1, 12);
        let members: Vec<ViewMember> = (0..size)
            .map(|index| {
                let is_met = rng.below(8) > 0;
                let id = is_met.then(|| member_id(&format!("node-{round}-{index}")));
                ViewMember { index: u8::try_from(index).unwrap(), id }
            })
            .collect();
        let groups = rng.between(1, size);
        let group_of: Vec<u64> = members.iter().map(|_| rng.below(groups)).collect();
        let (units, hash) = (rng.below(3_000), rng.next_u64());
        let mut sum = 0;
        for group in 0..groups {
            let of_group = members.iter().filter(|m| group_of[usize::from(m.index)] == group);
            let reachable: Members = of_group.map(|member| member.index).collect();
            let Some(me) = reachable.iter().next() else { continue };
            let view = View { members: members.clone(), me, reachable, isolated: false };
            sum += view.part(units, hash);
        }
        assert_eq!(sum, units, "{members:?} in groups {group_of:?}");
    }
}
