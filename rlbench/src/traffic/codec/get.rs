//! `GET` requests with the key in a header, to a gateway or to `/v1/auth`. A response header shows
//! whether rlnode decided the request.

use load_test::keys::Keys;

use super::http::{self, Response};
use super::{ENDPOINT, ReplyCounts};

/// The header from which the gateway takes the key.
const KEY_HEADER: &str = "X-Api-Key";
/// Present in the response if rlnode decided the request.
const CHECKED_HEADER: &str = "x-ratelimit-limit";
/// What a browser sends when its user follows a link.
const BROWSER_HEADERS: &str = "\
    User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) \
    Chrome/140.0.0.0 Safari/537.36\r\n\
    Accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,*/*;q=0.8\r\n\
    Accept-Encoding: gzip, deflate, br, zstd\r\n\
    Accept-Language: en-US,en;q=0.9\r\n\
    Referer: https://shop.example/items?page=1\r\n\
    Sec-Ch-Ua: \"Chromium\";v=\"140\", \"Not=A?Brand\";v=\"24\"\r\n\
    Sec-Ch-Ua-Mobile: ?0\r\n\
    Sec-Ch-Ua-Platform: \"Linux\"\r\n\
    Sec-Fetch-Dest: document\r\n\
    Sec-Fetch-Mode: navigate\r\n\
    Sec-Fetch-Site: same-origin\r\n\
    Cookie: session=5f1c0b7e9a3d4c28b6e07f12a94d83c5; theme=dark; consent=necessary; \
    visitor=1.2.1846203957.1760000000\r\n";

/// Requests one page from a gateway.
#[derive(Clone, Debug)]
pub(crate) struct PageCodec {
    /// Request line and headers up to the key.
    before_key: Vec<u8>,
    is_checked: bool,
}

impl PageCodec {
    /// Creates a codec for a browser's requests for `path`. If `is_checked`, a request that passes
    /// without a decision from rlnode counts as failed.
    pub(crate) fn new(path: &str, is_checked: bool) -> Self {
        let text = format!("GET {path} HTTP/1.1\r\nHost: bench\r\n{BROWSER_HEADERS}{KEY_HEADER}: ");
        Self { before_key: text.into_bytes(), is_checked }
    }

    /// Like [`PageCodec::new`], for the request that a gateway sends to `/v1/auth`.
    pub(crate) fn auth() -> Self {
        let text = format!(
            "GET /v1/auth HTTP/1.1\r\nHost: rlnode\r\nX-RateLimit-Endpoint: {ENDPOINT}\r\n\
             X-RateLimit-Key: "
        );
        Self { before_key: text.into_bytes(), is_checked: true }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>, keys: &mut Keys, checks: usize) {
        for _ in 0..checks {
            let (key, address) = keys.next_caller();
            out.extend_from_slice(&self.before_key);
            out.extend_from_slice(&key);
            if let Some(address) = address {
                out.extend_from_slice(b"\r\nX-RateLimit-Attribute-Ip: ");
                out.extend_from_slice(address.as_bytes());
            }
            out.extend_from_slice(b"\r\n\r\n");
        }
    }

    pub(super) fn read(
        &self,
        bytes: &[u8],
        checks: usize,
    ) -> Result<Option<ReplyCounts>, &'static str> {
        let mut answered = ReplyCounts::default();
        for _ in 0..checks {
            let Some(response) = http::read_response(&bytes[answered.bytes..])? else {
                return Ok(None);
            };
            answered.bytes += response.bytes;
            *self.count_of(&response, &mut answered) += 1;
        }
        Ok(Some(answered))
    }

    fn count_of<'a>(&self, response: &Response<'_>, answered: &'a mut ReplyCounts) -> &'a mut u64 {
        let is_expected = response.has_header(CHECKED_HEADER) == self.is_checked;
        match response.status {
            200 if is_expected => &mut answered.allowed,
            429 if is_expected => &mut answered.denied,
            _ => &mut answered.failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: &str, headers: &str) -> String {
        format!("HTTP/1.1 {status}\r\nServer: nginx\r\n{headers}Content-Length: 3\r\n\r\nok\n")
    }

    #[test]
    fn each_check_is_a_request_with_its_key() {
        let mut out = Vec::new();
        PageCodec::new("/page", true).encode(&mut out, &mut Keys::sequence(0, 9), 2);
        let request = |key: &str| {
            format!(
                "GET /page HTTP/1.1\r\nHost: bench\r\n{BROWSER_HEADERS}X-Api-Key: key:000000000000000{key}\r\n\r\n"
            )
        };
        assert_eq!(String::from_utf8(out).unwrap(), request("0") + &request("1"));
    }

    #[test]
    fn a_page_passes_is_denied_or_fails() {
        let checked = "X-RateLimit-Limit: 5\r\n";
        let bytes = [
            response("200 OK", checked),
            response("429 Too Many Requests", checked),
            // This request passed because the check timed out.
            response("200 OK", ""),
            response("500 Internal Server Error", checked),
        ]
        .concat();
        let page = PageCodec::new("/", true);
        for end in 0..bytes.len() {
            assert_eq!(page.read(&bytes.as_bytes()[..end], 4), Ok(None));
        }
        let answered = page.read(bytes.as_bytes(), 4).unwrap().unwrap();
        assert_eq!((answered.allowed, answered.denied, answered.failed), (1, 1, 2));
        assert_eq!((answered.bytes, answered.id), (bytes.len(), None));
    }

    #[test]
    fn an_unchecked_page_fails_if_it_was_checked() {
        let page = PageCodec::new("/", false);
        let read = |bytes: &str| page.read(bytes.as_bytes(), 1).unwrap().unwrap();
        assert_eq!(read(&response("200 OK", "")).allowed, 1);
        assert_eq!(read(&response("200 OK", "x-ratelimit-limit: 5\r\n")).failed, 1);
    }

    #[test]
    fn rejects_a_malformed_response() {
        assert!(PageCodec::new("/", false).read(b"SSH-2.0-x\r\n\r\n", 1).is_err());
        assert!(PageCodec::new("/", false).read(b"HTTP/1.1 200 OK\r\n\r\n", 1).is_err());
    }
}
