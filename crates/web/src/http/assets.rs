//! Style, script and icon, as `build.rs` has compressed them.

use axum::extract::Path;
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::response::IntoResponse;

use super::guard::takes_gzip;
use super::{Answer, Problem};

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

pub async fn file(Path(name): Path<String>, headers: HeaderMap) -> Answer {
    let (_, kind, plain, packed) =
        *ASSETS.iter().find(|asset| asset.0 == name).ok_or_else(Problem::not_found)?;
    let head =
        [(CONTENT_TYPE, kind), (CACHE_CONTROL, "max-age=31536000, immutable"), (VARY, "accept-encoding")];
    Ok(if takes_gzip(&headers) {
        (head, [(CONTENT_ENCODING, "gzip")], packed).into_response()
    } else {
        (head, plain).into_response()
    })
}
