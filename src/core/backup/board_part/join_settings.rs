//! Keeps the settings for joining a cluster out of a backup.
//!
//! An old invite URL would lead a restored board to its former cluster, or override the URL of
//! `solder join`. `replace` and `force-new-cluster` would act a second time.

use solder_base::input;
use solder_cli_base::systemd::environment;
use solder_config::JOIN_KEYS;

/// Removes these settings from a config file, an environment file or a unit's drop-in. Any other
/// file stays the same, byte for byte.
pub(super) fn strip(file: &[u8]) -> Vec<u8> {
    let file = strip_environment_file(file);
    let Ok(text) = input::decode_text(&file) else { return file };

    let mut stripped = String::new();
    let mut is_top_level = true;
    for line in text.split_inclusive('\n') {
        is_top_level &= !line.trim_start().starts_with('[');
        match line.trim_start().strip_prefix("Environment=") {
            Some(variables) => stripped += &strip_variables(variables).unwrap_or(line.to_owned()),
            None if is_top_level => stripped += strip_line(line),
            None => stripped += line,
        }
    }
    if stripped == text { file } else { stripped.into_bytes() }
}

/// A variable can span several lines, and the comments around it need not be UTF-8.
fn strip_environment_file(file: &[u8]) -> Vec<u8> {
    let mut stripped = file.to_vec();
    for variable in environment::assignments(file).into_iter().rev() {
        let line = [variable.name, variable.value].join(&b'=');
        if line.starts_with(b"SOLDER_") && strip_line(&String::from_utf8_lossy(&line)).is_empty() {
            stripped.drain(variable.span);
        }
    }
    stripped
}

fn strip_line(line: &str) -> &str {
    let Some((key, value)) = line.split_once(['=', ':']) else { return line };
    let key = input::unquote(key).to_ascii_lowercase().replace('_', "-");
    let variable = key.strip_prefix("solder-").or(key.strip_prefix("etcd-"));
    let has_more_lines = ["'''", "\"\"\"", ">", "|"].contains(&value.trim());
    if !JOIN_KEYS.contains(&variable.unwrap_or(&key)) || has_more_lines {
        return line;
    }

    // `mdns` alone joins nothing, and lets the other boards find this board.
    let value = value.trim_start_matches([' ', '\t', '"', '\'']);
    match value.strip_prefix("mdns") {
        Some(rest) if !rest.starts_with(':') => line,
        Some(_) if variable.is_none() => "discovery = \"mdns\"\n",
        _ => "",
    }
}

/// Returns a new `Environment=` line, or `None` if the old line can stay.
fn strip_variables(variables: &str) -> Option<String> {
    let all = shlex::split(variables)?;
    let kept: Vec<_> = all.iter().filter(|variable| !strip_line(variable).is_empty()).collect();
    let lines = kept.iter().map(|variable| format!("Environment={variable:?}\n"));
    (kept.len() < all.len()).then(|| lines.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_only_the_settings_for_joining() {
        for (file, expected) in [
            ("a = 1\nDiscovery = 'https://x#y'\nreplace: hall\n", "a = 1\n"),
            ("SOLDER_DISCOVERY=https://x\nSOLDER_FORCE_NEW_CLUSTER=1\nB=2", "B=2"),
            ("SOLDER_DISCOVERY='\nhttps://x'\nSOLDER_REPLACE=\\\nhall\nB=2", "B=2"),
            ("discovery = 'mdns:///x'\n", "discovery = \"mdns\"\n"),
            ("[Service]\nEnvironment=A=1 SOLDER_REPLACE=x\n", "[Service]\nEnvironment=\"A=1\"\n"),
        ] {
            assert_eq!(strip(file.as_bytes()), expected.as_bytes(), "{file}");
        }

        let kept = b"discovery = 'mdns'\r\nreplace-after = 1\r\n[services.a.meta]\r\nreplace = 1";
        assert_eq!(strip(kept), kept);
    }
}
