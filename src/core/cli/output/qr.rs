//! Draws a QR code in a terminal.

use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};

const WHITE_ON_BLACK: &str = "\x1b[97;40m";
const RESET_COLOURS: &str = "\x1b[0m";

/// Draws two QR modules per character. Returns `None` if the text is too long for a QR code.
pub(crate) fn render(text: &str) -> Option<String> {
    let qr = QrCode::with_error_correction_level(text, EcLevel::L).ok()?;

    // Many scanners need dark modules on a light background. The glyphs draw the light modules, so
    // set the colours explicitly instead of relying on the terminal's theme.
    let qr =
        qr.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build();
    Some(qr.lines().map(|line| format!("{WHITE_ON_BLACK}{line}{RESET_COLOURS}\n")).collect())
}

#[cfg(test)]
mod tests {
    use qrcode::Color;

    use super::*;

    /// Decodes a row of characters into its upper and lower row of modules. True means light.
    fn light(row: &str) -> [Vec<bool>; 2] {
        let [above, below] = [['█', '▀'], ['█', '▄']];
        [above, below].map(|drawn| row.chars().map(|half| drawn.contains(&half)).collect())
    }

    /// The drawing matches the QR code of the text, including the four-module quiet zone that the
    /// standard requires.
    #[test]
    fn a_camera_sees_each_module() {
        const QUIET: usize = 4;
        let text = "https://10.0.0.7:2379/#phone.0123456789abcdef0123456789abcdef";
        let drawn = render(text).expect("it is short");
        let rows = drawn.lines().flat_map(|row| {
            let row =
                row.strip_prefix(WHITE_ON_BLACK).and_then(|row| row.strip_suffix(RESET_COLOURS));
            light(row.expect("its colours are set, because a terminal may have any"))
        });
        let rows: Vec<Vec<bool>> = rows.collect();

        let wanted = QrCode::with_error_correction_level(text, EcLevel::L).expect("it is short");
        let width = wanted.width() + 2 * QUIET;
        for (y, x) in (0..width).flat_map(|y| (0..width).map(move |x| (y, x))) {
            let inside = QUIET..width - QUIET;
            let is_light = !inside.contains(&x)
                || !inside.contains(&y)
                || wanted[(x - QUIET, y - QUIET)] == Color::Light;
            assert_eq!(rows[y][x], is_light, "row {y}, column {x}\n{drawn}");
        }
    }
}
