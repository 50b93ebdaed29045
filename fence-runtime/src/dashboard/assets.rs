//! The embedded style sheet, script and icon.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

use axum::{
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};

const ASSETS: [(&str, &str, &str); 3] = [
    ("style", "text/css; charset=utf-8", include_str!("assets/style.css")),
    ("script", "text/javascript; charset=utf-8", include_str!("assets/script.js")),
    ("icon", "image/svg+xml", include_str!("assets/icon.svg")),
];

/// Part of each asset's URL, so that an upgrade bypasses the browser's cache.
static VERSION: LazyLock<u64> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    hasher.finish()
});

pub(super) fn url(name: &str) -> String {
    format!("?asset={name}&v={:x}", *VERSION)
}

pub(super) fn serve(name: &str) -> Response {
    match ASSETS.into_iter().find(|asset| asset.0 == name) {
        Some((_, kind, body)) => {
            ([(CONTENT_TYPE, kind), (CACHE_CONTROL, "private, max-age=3600")], body).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
