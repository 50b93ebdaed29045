//! Keeps other web sites from reading the dashboard or acting through an operator's browser.

use std::net::IpAddr;

use axum::{
    extract::Request,
    http::{HeaderValue, StatusCode, uri::Authority},
    middleware::Next,
    response::{IntoResponse, Response},
};

const RESPONSE_HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with the dashboard's own forms.
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Rejects a POST from another origin, and adds the security headers to each response.
pub(super) async fn same_origin(request: Request, next: Next) -> Response {
    if !request.method().is_safe() && !is_same_origin(&request) {
        let message = "This request did not come from the dashboard's own origin, so nothing was \
                       changed. Use the dashboard's form. A proxy must forward the Host header.";
        return (StatusCode::FORBIDDEN, message).into_response();
    }
    let mut response = next.run(request).await;
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Rejects other hosts than this machine: any site can make its own name resolve to 127.0.0.1.
/// Every port is allowed, because a tunnel may change it.
pub(super) async fn local_host(request: Request, next: Next) -> Response {
    let authority = host(&request).and_then(|host| host.parse::<Authority>().ok());
    let name = authority.as_ref().map_or("", Authority::host);
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    if name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.is_loopback()) {
        return next.run(request).await;
    }
    let message = "The Host header is not local. Open the dashboard at localhost or 127.0.0.1.";
    (StatusCode::FORBIDDEN, message).into_response()
}

fn is_same_origin(request: &Request) -> bool {
    // Browsers send this header only over HTTPS and to localhost.
    if let Some(site) = request.headers().get("sec-fetch-site") {
        return site == "same-origin";
    }
    let origin = header(request, "origin").and_then(|origin| origin.split_once("://"));
    origin.zip(host(request)).is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
}

/// HTTP/2 has the host in the URI.
fn host(request: &Request) -> Option<&str> {
    header(request, "host").or_else(|| request.uri().authority().map(Authority::as_str))
}

fn header<'r>(request: &'r Request, name: &str) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}
