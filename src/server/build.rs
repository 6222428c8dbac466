//! Packs the files of the web UI.

#[path = "api/page/pack.rs"]
mod page;

fn main() -> std::io::Result<()> {
    page::pack()
}
