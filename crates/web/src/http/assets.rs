//! Serves the embedded style sheet, script and icon, which `build.rs` has compressed.

use axum::extract::Path;
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::response::IntoResponse;

use super::guard::accepts_gzip;
use super::{ErrorPage, HandlerResult};

macro_rules! asset {
    ($name:literal, $kind:literal) => {
        (
            $name,
            $kind,
            include_bytes!(concat!("../../assets/", $name)),
            include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".gz")),
        )
    };
}

static ASSETS: [(&str, &str, &[u8], &[u8]); 3] = [
    asset!("icon.svg", "image/svg+xml"),
    asset!("live.js", "text/javascript"),
    asset!("style.css", "text/css"),
];

pub(crate) async fn file(Path(name): Path<String>, headers: HeaderMap) -> HandlerResult {
    let (_, kind, plain, packed) =
        *ASSETS.iter().find(|asset| asset.0 == name).ok_or_else(ErrorPage::not_found)?;
    let head =
        [(CONTENT_TYPE, kind), (CACHE_CONTROL, "max-age=31536000, immutable"), (VARY, "accept-encoding")];
    Ok(if accepts_gzip(&headers) {
        (head, [(CONTENT_ENCODING, "gzip")], packed).into_response()
    } else {
        (head, plain).into_response()
    })
}
