//! The text that the demo prints once its cluster is running, with things to try.

use super::layout::{DemoLayout, member_name};
use super::{DEFAULT_PORT, DemoPort, FAILOVER_MEMBERS_MIN};

/// Explains how to use the cluster. `pids` are the process IDs of the running members.
pub(super) fn text(layout: &DemoLayout, port: &DemoPort, pids: &[u32]) -> String {
    let mut paragraphs = vec![
        how_to_stop(layout),
        format!("Open the web UI:\n\n  {}/", port.url(layout)),
        how_to_connect(layout, port),
        key_commands(&port.url(layout)),
    ];
    if cfg!(feature = "gpio") {
        paragraphs.push(device_commands(layout));
    }
    paragraphs.push(how_to_join(layout));
    paragraphs.push(how_to_test_failover(layout, pids));

    format!("\n{}\n\n", paragraphs.join("\n\n"))
}

fn how_to_stop(layout: &DemoLayout) -> String {
    let dir = layout.dir.display();
    let afterwards = if layout.keep_dir {
        format!("The data stays in {dir}")
    } else {
        format!("The demo then removes {dir}")
    };
    format!("The demo is running. Press Ctrl-C to stop it. {afterwards}.")
}

fn how_to_connect(layout: &DemoLayout, port: &DemoPort) -> String {
    let explanation = match port {
        DemoPort::Serving(DEFAULT_PORT) => {
            "Commands on this machine now use the demo. If you have logged in to another cluster \
             with `solder login`,\nfirst run this in each terminal:"
                .to_owned()
        }
        DemoPort::Serving(_) => "To use the demo, first run this in each terminal:".to_owned(),
        DemoPort::Unavailable { port, error } => format!(
            "The demo cannot use port {port}: {error}.\n\
             Stop any other server there and restart the demo, or first run this in each terminal:"
        ),
    };
    format!("{explanation}\n\n  export SOLDER_ENDPOINTS={}", layout.client_urls().join(","))
}

fn key_commands(url: &str) -> String {
    format!(
        "In another terminal:\n\
         \n  solder status\
         \n  solder put greeting hello\
         \n  solder get greeting\
         \n  curl {url}/kv/greeting"
    )
}

fn device_commands(layout: &DemoLayout) -> String {
    format!(
        "Each member has a simulated button and lamp. n1/button switches {}:\n\
         \n  solder gpio set n1/lamp on\
         \n  solder gpio press n1/button\
         \n  solder gpio list\
         \n  solder gpio automations",
        layout.lamp()
    )
}

fn how_to_join(layout: &DemoLayout) -> String {
    let name = member_name(layout.members());
    match layout.join_command() {
        Some(command) => format!(
            "To join another board, {name}, through the discovery URL, run this. Stop it before \
             you stop the demo:\n\n  {command}"
        ),
        None => "No board can join the cluster in this directory, because it has a fixed list of \
                 members. To try joining, use a new --dir."
            .to_owned(),
    }
}

fn how_to_test_failover(layout: &DemoLayout, pids: &[u32]) -> String {
    if layout.members() < FAILOVER_MEMBERS_MIN {
        return format!(
            "Failover needs at least {FAILOVER_MEMBERS_MIN} members. \
             To test it, start a demo with --size {FAILOVER_MEMBERS_MIN}."
        );
    }

    let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
    format!("To test failover, kill one of the processes {pids}. The others keep running.")
}
