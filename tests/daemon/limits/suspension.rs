//! Buckets refill while the process is suspended, up to their capacity.
//!
//! Steps of the wall clock (TM-02) are not tested here, because faking one process's clock needs an
//! external library. The limiter's tests cover them: buckets use only `CLOCK_BOOTTIME`, and windows
//! get the wall clock once a second.

use std::time::Duration;

use rustix::process::Signal;
use testkit::{Answer, Config, Listener, Node, Refusal, Stopwatch, check, pause};

/// TM-04: two seconds of SIGSTOP refill two seconds' worth of units, and the missed timers do not
/// all fire at once.
#[test]
fn time_passes_for_a_stopped_process_up_to_the_capacity() {
    let node = Node::start(&Config::new(
        "[[limit]]\nname = \"refills\"\nrate = \"10/2s\"\n\
         [[limit]]\nname = \"slow\"\nattributes = { slow = \"yes\" }\nrate = \"10/20s\"\n",
    ));
    let mut client = node.client(Listener::Udp);
    let eleven = vec![check("", "alice"); 11];
    let allowed = |answers: Vec<Result<Answer, Refusal>>| {
        answers.into_iter().filter(|it| it.as_ref().is_ok_and(|it| it.allowed)).count()
    };
    assert_eq!(allowed(client.decide_all(&eleven)), 10);
    let slow = vec![check("", "bob").with_attribute(b"slow", b"yes"); 11];
    let stopwatch = Stopwatch::start();
    assert_eq!(allowed(client.decide_all(&slow)), 10);

    node.suspend();
    pause(Duration::from_millis(2_100));
    node.signal(Signal::CONT);

    assert_eq!(allowed(client.decide_all(&eleven)), 10, "all are back, and not one more");
    let back = allowed(client.decide_all(&slow));
    assert!(
        (1..=stopwatch.elapsed_ms() / 2_000).contains(&(back as u64)),
        "{back} of a unit every two seconds"
    );
}
