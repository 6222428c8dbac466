//! Reads the recipes of `docs/use/automations.md`, and other examples in the manual.
//!
//! A recipe is a section with a config (a `toml` block) and commands (an `sh` block). A section
//! that begins with "Start with" and a link adds to the section that it links to.

use std::fs;

use crate::repo_path;

const PAGE: &str = "docs/use/automations.md";

#[derive(Default)]
pub struct Recipe {
    /// The heading as it appears in links, such as `dusk-lamp`.
    pub anchor: String,
    pub config: String,
    pub commands: Vec<String>,
}

impl Recipe {
    pub fn all() -> Vec<Recipe> {
        let page = fs::read_to_string(repo_path(PAGE)).unwrap();
        let (_, chapter) = page.split_once("\n## Recipes\n").expect("the page has recipes");
        let headings = chapter.lines().filter_map(|line| line.strip_prefix("### "));

        let recipes: Vec<Recipe> = headings.map(Recipe::read).collect();
        assert!(!recipes.is_empty(), "found no recipes in {PAGE}");
        recipes
    }

    /// Reads the recipe with this heading or anchor.
    pub fn read(heading: &str) -> Recipe {
        let text = section(PAGE, heading);
        let mut recipe = base_anchor(&text).map(Recipe::read).unwrap_or_default();

        recipe.anchor = anchor(heading);
        recipe.config += &code_blocks(&text, "toml").concat();
        let script = code_blocks(&text, "sh").concat();
        recipe.commands.extend(script.lines().map(|line| line.trim_end_matches(" &&").to_owned()));
        recipe
    }

    /// Returns the name that the commands use for the board.
    pub fn board(&self) -> &str {
        let mut words = self.commands[0].split(' ');
        let (board, _) = words.find_map(|word| word.split_once('/')).expect("a device's name");
        board
    }
}

/// Returns the text between this heading of a page and the next heading.
pub fn section(path: &str, heading: &str) -> String {
    let page = fs::read_to_string(repo_path(path)).unwrap();
    let mut sections = page.split("\n##").filter_map(|section| section.split_once('\n'));
    let (_, text) = sections
        .find(|(title, _)| anchor(title) == anchor(heading))
        .unwrap_or_else(|| panic!("{path} has no section {heading:?}"));
    text.to_owned()
}

/// Returns the contents of the fenced code blocks in this language.
pub fn code_blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let mut blocks = Vec::new();
    for rest in text.split(&format!("```{language}\n")).skip(1) {
        let (block, _) = rest.split_once("```").expect("a closing fence");
        blocks.push(block);
    }
    blocks
}

fn anchor(heading: &str) -> String {
    heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-")
}

fn base_anchor(text: &str) -> Option<&str> {
    let (_, link) = text.trim_start().strip_prefix("Start with ")?.split_once("](#")?;
    link.split(')').next()
}
