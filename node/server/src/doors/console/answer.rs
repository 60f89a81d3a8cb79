//! Responses of the console, with the headers that protect its visitors.
//!
//! A page contains no scripts, loads only the stylesheet, and is neither framed nor stored. The secret of a session is
//! in a cookie that scripts cannot read and that browsers send only with requests from the console's own pages.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use keymesh_wire::error::WireError;
use keymesh_wire::time::Millis;

use super::csv::Csv;

/// The headers of every response.
const HEADERS: [(&str, &str); 8] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; \
         frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("permissions-policy", "camera=(), geolocation=(), microphone=()"),
    // Forms need the origin, so `no-referrer` would be too strict.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// The requests with which a browser sends a cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SentWith {
    /// Only those from the console's own pages.
    OwnPages,
    /// Also links on other pages, such as the last step of a sign-in at an identity provider.
    Links,
}

/// Returns a response with this content.
pub(super) fn respond(status: StatusCode, media: &'static str, content: impl Into<Body>) -> Response {
    let mut response = Response::new(content.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Returns a page.
pub(super) fn html(status: StatusCode, page: String) -> Response {
    respond(status, "text/html; charset=utf-8", page)
}

/// Returns a file that the browser saves.
pub(super) fn file(Csv { name, bytes }: Csv) -> Response {
    let mut response = respond(StatusCode::OK, "text/csv; charset=utf-8", bytes);
    // The pages choose the names, so they always fit a header.
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{name}.csv\"")) {
        response.headers_mut().insert(header::CONTENT_DISPOSITION, value);
    }
    response
}

/// Returns the status of a page with this error.
pub(super) fn status_of(error: Option<&WireError>) -> StatusCode {
    error
        .map_or(Ok(StatusCode::OK), |error| StatusCode::from_u16(error.code.status()))
        .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Makes the browser continue at another address.
pub(super) fn redirect(to: &str) -> Response {
    let mut response = html(StatusCode::SEE_OTHER, String::new());
    // Addresses are encoded, so they always fit a header.
    if let Ok(to) = HeaderValue::from_str(to) {
        response.headers_mut().insert(header::LOCATION, to);
    }
    response
}

/// Makes the browser keep a cookie for some time. A time of 0 deletes it.
pub(super) fn with_cookie(mut response: Response, name: &str, value: &str, life: Millis, sent: SentWith) -> Response {
    let same_site = match sent {
        SentWith::OwnPages => "Strict",
        SentWith::Links => "Lax",
    };
    let seconds = life.0 / 1000;
    let cookie = format!("{name}={value}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite={same_site}");
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

/// Returns the value of a cookie.
pub(super) fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let sent = headers.get_all(header::COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    let mut pairs = sent.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
}

/// Returns true if a page of the console itself sent the request.
pub(super) fn is_from_own_page(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    match text("sec-fetch-site") {
        Some(site) => site == "same-origin",
        // Older browsers send only the origin.
        None => text("origin")
            .and_then(|origin| origin.strip_prefix("https://"))
            .is_some_and(|host| text("host") == Some(host)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for &(name, value) in pairs {
            headers.append(name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn every_response_forbids_scripts_frames_and_storage() {
        for response in [html(StatusCode::OK, "a".to_owned()), redirect("/")] {
            let header = |name: &str| response.headers()[name].to_str().expect("text").to_owned();
            assert!(header("content-security-policy").starts_with("default-src 'none'; style-src 'self';"));
            assert!(header("content-security-policy").contains("frame-ancestors 'none'"));
            assert_eq!(
                (header("cache-control"), header("x-content-type-options")),
                ("no-store".into(), "nosniff".into())
            );
        }
    }

    #[test]
    fn a_session_cookie_is_hidden_from_scripts_and_other_sites() {
        let response = with_cookie(redirect("/"), "__Host-a", "b", Millis::seconds(60), SentWith::OwnPages);
        let cookie = response.headers()[header::SET_COOKIE].to_str().expect("text");
        assert_eq!(cookie, "__Host-a=b; Path=/; Max-Age=60; Secure; HttpOnly; SameSite=Strict");
    }

    #[test]
    fn a_cookie_is_found_among_others() {
        let sent = headers(&[("cookie", "a=1; __Host-b=2"), ("cookie", "c=3")]);
        assert_eq!((cookie(&sent, "__Host-b"), cookie(&sent, "c"), cookie(&sent, "b")), (Some("2"), Some("3"), None));
    }

    #[test]
    fn only_own_pages_may_send_forms() {
        for (sent, is_own) in [
            (headers(&[("sec-fetch-site", "same-origin")]), true),
            (headers(&[("sec-fetch-site", "same-site"), ("origin", "https://a"), ("host", "a")]), false),
            (headers(&[("sec-fetch-site", "cross-site")]), false),
            (headers(&[("origin", "https://a:7480"), ("host", "a:7480")]), true),
            (headers(&[("origin", "https://a"), ("host", "a:7480")]), false),
            (headers(&[("origin", "null"), ("host", "a")]), false),
            (headers(&[("host", "a")]), false),
        ] {
            assert_eq!(is_from_own_page(&sent), is_own, "{sent:?}");
        }
    }
}
