"""The tables of benches/figures. Each table is a function that takes Solder's binary, and returns Markdown."""
