//! The recipes for SPOE that users have copied from earlier releases, with the shipped files.

use testkit::Config;

use super::spoe::{self, INSTALLED, LAST_RULE, PAGE, QUEUE, SHIPPED, assert_queues, queue};
use crate::clients::proxy::{RECIPES_0_6, assert_limits, block, config};

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipe_of_0_6_limits_and_queues() {
    let [current, copied] = [PAGE, RECIPES_0_6]
        .map(|page| block(page, "haproxy", "frontend").replace(INSTALLED, SHIPPED));
    let edits = [(&*current, &*copied), (LAST_RULE, &queue(RECIPES_0_6))];
    let Some((proxy, _node, application)) = spoe::start_all(&config(), &edits) else { return };
    assert_limits(&proxy, &application);
    let Some((proxy, ..)) = &spoe::start_all(&Config::new(QUEUE), &edits) else { return };
    assert_queues(proxy);
}
