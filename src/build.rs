//! The build script. It records the commit and packs the files of the web UI.

#[path = "../packaging/commit.rs"]
mod commit;
#[path = "api/page/pack.rs"]
mod page;

fn main() {
    commit::name_commit();
    page::pack().expect("the files of the page are readable, and there is room for them");
}
