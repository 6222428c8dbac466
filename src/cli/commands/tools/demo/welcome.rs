//! The text that the demo prints once its cluster is running, with things to try.

use super::layout::DemoLayout;

/// The smallest cluster that keeps its quorum when a member fails.
const FAILOVER_MEMBERS_MIN: usize = 3;

/// Explains how to use the cluster. `pids` are the process IDs of the running members.
pub(super) fn text(layout: &DemoLayout, pids: &[u32]) -> String {
    let mut paragraphs = vec![
        how_to_stop(layout),
        format!("Open the web UI:\n\n  {}", layout.web_ui_url()),
        key_commands(layout),
    ];
    if cfg!(feature = "gpio") {
        paragraphs.push(device_commands(layout));
    }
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

fn key_commands(layout: &DemoLayout) -> String {
    let urls: Vec<String> = (0..layout.members()).map(|index| layout.client_url(index)).collect();
    format!(
        "In another terminal:\n\
         \n  export SOLDER_ENDPOINTS={}\
         \n  solder put greeting hello\
         \n  solder get greeting\
         \n  solder endpoint status -w table\
         \n  curl {}/kv/greeting",
        urls.join(","),
        urls[0],
    )
}

fn device_commands(layout: &DemoLayout) -> String {
    format!(
        "Each member has a simulated button and lamp. n1/button switches {}:\n\
         \n  solder gpio press n1/button\
         \n  solder gpio list\
         \n  solder gpio automations",
        layout.lamp()
    )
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
