//! Encodes text as a QR code. The response is the matrix of dark and light squares ("modules"),
//! which the web UI draws.

use qrcode::{Color, EcLevel, QrCode};
use serde_json::json;

use super::{Exchange, HandlerResult, bad_request, read_json, send_json};

/// `{"text":".."}` becomes `{"rows":["1110..",..]}`.
pub(super) async fn encode(exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = read_json(exchange).await?;
    let text = request["text"].as_str().unwrap_or_default();
    let code = QrCode::with_error_correction_level(text, EcLevel::L)
        .map_err(|_| bad_request("the text is too long for a QR code"))?;

    let colors = code.to_colors();
    let rows: Vec<String> = colors.chunks(code.width()).map(encode_row).collect();
    send_json(exchange, json!({ "rows": rows })).await
}

/// Writes `1` for each dark module and `0` for each light module.
fn encode_row(modules: &[Color]) -> String {
    modules.iter().map(|module| module.select('1', '0')).collect()
}
