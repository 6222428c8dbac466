//! Idle members must do little work, because each wake-up costs power on a small board. These tests
//! read the kernel's count of how often a member's threads have slept and woken up.

use std::thread;
use std::time::{Duration, Instant};

use test_support::http::{Connection, Request};
use test_support::{Cluster, Server, require, wait};

/// Long enough to contain one round of the periodic tasks.
const SAMPLE_PERIOD: Duration = Duration::from_secs(6);

struct WakeupLimit {
    role: &'static str,
    member: usize,
    per_minute: u64,
}

/// Samples all members at the same time, and returns an error if one of them exceeds its limit.
fn check_wakeup_rates(cluster: &Cluster, limits: &[WakeupLimit]) -> Result<(), String> {
    let count_wakeups = |limit: &WakeupLimit| cluster.server(limit.member).usage().wakeups();
    let start = Instant::now();
    let before: Vec<u64> = limits.iter().map(count_wakeups).collect();
    thread::sleep(SAMPLE_PERIOD);
    let after: Vec<u64> = limits.iter().map(count_wakeups).collect();
    let elapsed_ms = start.elapsed().as_millis() as u64;

    for (index, limit) in limits.iter().enumerate() {
        // A thread that exits takes its count with it, which invalidates the sample.
        let count = after[index].checked_sub(before[index]).ok_or("a thread has exited")?;
        let per_minute = count * 60_000 / elapsed_ms;
        if per_minute > limit.per_minute {
            return Err(format!("the {} woke {per_minute} times per minute", limit.role));
        }
    }
    Ok(())
}

/// Raft's timer ticks 600 times per minute. Voters wake for each tick, while an idle learner sleeps
/// through the ticks that have no effect. A learner that woke for every tick would exceed its
/// limit.
///
/// The limits also check how the main thread sleeps (`src/core/event_loop/handle/block_on.rs`).
/// Under load, it sleeps in `async_io::block_on`, where each event wakes a background thread about
/// ten times. When idle, it leaves the sockets to that thread, and an event costs two wake-ups. A
/// member that stayed in the first mode would exceed its limit.
#[test]
#[ignore = "slow"]
fn idle_members_rarely_wake() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let (learner, _) = cluster.join_learner();
    let leader = cluster.leader();
    let limits = [
        WakeupLimit { role: "leader", member: leader, per_minute: 3000 },
        WakeupLimit { role: "follower", member: cluster.follower(), per_minute: 2500 },
        WakeupLimit { role: "learner", member: learner, per_minute: 800 },
    ];

    // More than 100 polls of the main thread within 250 ms switch it to the mode for load. The
    // members must switch back after this burst.
    for number in 0..300 {
        cluster.put(leader, "key", &number.to_string());
    }

    // A busy machine adds wake-ups, so one sample within the limits is enough.
    wait::until_ok(wait::TIMEOUT, || check_wakeup_rates(&cluster, &limits));
}

/// Sends five requests at a time, with pauses so that the server stays idle. All but the first
/// arrive soon after the server has started to wait. A main thread that discarded those events
/// would spin, which costs about 200 wake-ups.
fn assert_sparse_requests_rarely_wake(server: &Server, mut send_request: impl FnMut()) {
    let mut samples = Vec::new();
    for _ in 0..16 {
        // The server counts as busy after more than 100 polls within 250 ms. This pause keeps the
        // samples in separate windows, so that their polls do not add up.
        thread::sleep(Duration::from_millis(600));

        let before = server.usage().wakeups();
        for _ in 0..5 {
            send_request();
        }
        samples.push(server.usage().wakeups().saturating_sub(before));
    }

    // A busy machine may stretch one sample over many ticks. Five requests must stay well below the
    // 200 wake-ups of a spinning thread.
    let outliers = samples.iter().filter(|&&wakeups| wakeups > 120).count();
    assert!(outliers <= 1, "wake-ups per sample: {samples:?}");
}

#[test]
#[ignore = "slow"]
fn requests_to_an_idle_member_need_few_wake_ups() {
    require::solder();
    let server = Server::new().started();
    let mut connection = Connection::open(server.address()).unwrap();

    assert_sparse_requests_rarely_wake(&server, || {
        assert_eq!(connection.call(&Request::get("/version")).unwrap().status, 200);
    });
}

#[cfg(feature = "grpc")]
#[test]
#[ignore = "slow"]
fn http2_frames_to_an_idle_member_need_few_wake_ups() {
    // An HTTP/2 client starts with the preface and a SETTINGS frame. A frame has a 3-byte payload
    // length, a type (4 is SETTINGS, 6 is PING), a byte of flags, a 4-byte stream ID, and the
    // payload. A ping's payload is any 8 bytes.
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    const EMPTY_SETTINGS_FRAME: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    const PING_FRAME: &[u8] = b"\0\0\x08\x06\0\0\0\0\0any text";
    require::solder();
    let server = Server::new().started();
    let mut connection = Connection::open(server.address()).unwrap();
    connection.write(&[PREFACE, EMPTY_SETTINGS_FRAME].concat());

    assert_sparse_requests_rarely_wake(&server, || {
        // The server echoes the payload of a ping.
        connection.write(PING_FRAME);
        connection.read_until("any text");
    });
}
