//! `ls [PREFIX]`: lists keys as a tree with `/` between the parts, as etcd's v2 tools did.

use std::ffi::OsString;

use clap::Args;
use solder_base::types::{Bytes, KeyRange};
use solder_client::rpc::RangeRequest;

use crate::{CliResult, Format, Output, Session, go, os_bytes, store};

#[derive(Args)]
pub(crate) struct LsArgs {
    /// The directory (key prefix) to list [default: the top level].
    prefix: Option<OsString>,
    /// List all keys under the directory, not only its direct children.
    #[arg(short, long)]
    recursive: bool,
}

/// The number of keys per request.
const PAGE_KEYS: i64 = 500;

pub(crate) async fn run(args: LsArgs, session: &Session) -> CliResult {
    let format = session.style.format;
    if format == Format::Fields {
        return Err(format.unsupported());
    }

    let mut output = Output::stdout();
    let mut names = Vec::new();
    let directory = store::directory(&args.prefix.as_ref().map(os_bytes).unwrap_or_default());
    let mut range = KeyRange::prefix(&directory);
    let mut revision = 0;

    loop {
        let request = RangeRequest { limit: PAGE_KEYS, ..store::keys_at(range.clone(), revision) };
        let page = session.client.range(&request).await?;
        if revision == 0 {
            revision = store::revision_of(&page.header);
            if page.kvs.is_empty() {
                session.hint_if_wildcard(&directory);
            }
        }

        let mut next: Option<Bytes> = None;
        for kv in &page.kvs {
            if next.as_ref().is_some_and(|next| kv.key < *next) {
                continue;
            }

            let folder = if args.recursive { None } else { subdirectory(&kv.key, directory.len()) };
            let name = folder.unwrap_or(&kv.key[..]);
            match format {
                // Only this format can be printed page by page.
                Format::Simple => output.bytes(&session.style.line(name)),
                _ if session.style.hex => names.push([go::hex(name)]),
                _ => names.push([String::from_utf8_lossy(name).into_owned()]),
            }

            // A subdirectory is listed once, so skip its contents.
            next = Some(match folder {
                Some(folder) => KeyRange::prefix(folder).range_end,
                None => KeyRange::key_after(&kv.key),
            });
        }

        match next {
            Some(next) if page.more => range.key = next,
            _ => break,
        }
    }

    match format {
        Format::Json => output.line(serde_json::Value::from(names.concat())),
        Format::Table => {
            names.insert(0, ["KEY".to_owned()]);
            output.list(&names, format);
        }
        Format::Simple | Format::Fields => {}
    }
    Ok(())
}

/// The part of a key up to the first `/` below the directory, if any. At the top, a leading `/`
/// belongs to the name.
fn subdirectory(key: &[u8], directory: usize) -> Option<&[u8]> {
    let has_leading_slash = directory == 0 && key.starts_with(b"/");
    let from = if has_leading_slash { 1 } else { directory };
    let slash = key[from..].iter().position(|byte| *byte == b'/')?;
    Some(&key[..=from + slash])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subdirectories() {
        assert_eq!(subdirectory(b"/a/b/c", 3), Some(&b"/a/b/"[..]));
        assert_eq!(subdirectory(b"/a/b", 0), Some(&b"/a/"[..]));
        assert_eq!(subdirectory(b"a/b", 0), Some(&b"a/"[..]));
        assert_eq!(subdirectory(b"/a/b", 3), None);
        assert_eq!(subdirectory(b"/a/", 3), None);
        assert_eq!(subdirectory(b"/", 0), None);
    }
}
