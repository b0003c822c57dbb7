//! Recognises plain `POST` requests. A head that differs from the last one only in `Content-Length` is not parsed
//! again.

use http::{HeaderMap, HeaderName, HeaderValue, header};

/// The HTTP server accepts more of both.
const HEAD_BYTES_MAX: usize = 8 << 10;
const HEADERS_MAX: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    /// The lengths of a plain request. Its body may not have arrived.
    Post {
        head: usize,
        body: usize,
    },
    Incomplete,
    /// The HTTP server has to read it.
    Other,
}

#[derive(Debug)]
pub(super) struct HeadParser {
    first_line: String,
    /// The last head before and after the digits of its length.
    last: Option<[Vec<u8>; 2]>,
    headers: HeaderMap,
}

impl HeadParser {
    pub(super) fn new(path: &str) -> Self {
        Self { first_line: format!("POST {path} HTTP/1.1\r\n"), last: None, headers: HeaderMap::new() }
    }

    /// The headers of the last plain request, without `Content-Length`.
    pub(super) fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    pub(super) fn parse(&mut self, bytes: &[u8]) -> Parsed {
        if bytes.is_empty() {
            return Parsed::Incomplete;
        }
        self.like_last(bytes).or_else(|| self.parse_new(bytes)).unwrap_or(Parsed::Other)
    }

    fn like_last(&self, bytes: &[u8]) -> Option<Parsed> {
        let [before, after] = self.last.as_ref()?;
        let rest = bytes.strip_prefix(&before[..])?;
        let (digits, rest) = rest.split_at(rest.iter().position(|byte| !byte.is_ascii_digit())?);
        let head = bytes.len() - rest.strip_prefix(&after[..])?.len();
        Some(Parsed::Post { head, body: str::from_utf8(digits).ok()?.parse().ok()? })
    }

    #[inline(never)]
    fn parse_new(&mut self, bytes: &[u8]) -> Option<Parsed> {
        if self.first_line.bytes().zip(bytes).any(|(expected, seen)| expected != *seen) {
            return None;
        }
        let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut fields);
        let httparse::Status::Complete(len) = request.parse(&bytes[..bytes.len().min(HEAD_BYTES_MAX)]).ok()? else {
            return (bytes.len() < HEAD_BYTES_MAX).then_some(Parsed::Incomplete);
        };
        let mut headers = HeaderMap::with_capacity(request.headers.len());
        let mut length = None;
        for field in &*request.headers {
            match HeaderName::from_bytes(field.name.as_bytes()).ok()? {
                header::CONTENT_LENGTH if length.is_none() && !field.value.is_empty() => length = Some(field.value),
                header::CONNECTION if field.value.eq_ignore_ascii_case(b"keep-alive") => {}
                header::CONTENT_LENGTH
                | header::CONNECTION
                | header::TRANSFER_ENCODING
                | header::EXPECT
                | header::UPGRADE
                | header::ORIGIN => return None,
                name => _ = headers.append(name, HeaderValue::from_bytes(field.value).ok()?),
            }
        }
        let digits = length?;
        let start = digits.as_ptr().addr() - bytes.as_ptr().addr();
        self.last = Some([bytes[..start].to_vec(), bytes[start + digits.len()..len].to_vec()]);
        self.headers = headers;
        self.like_last(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(length: &str, key: &str) -> String {
        format!("POST /q HTTP/1.1\r\nContent-Length: {length}\r\nX-Api-Key: {key}\r\n\r\n")
    }

    #[test]
    fn each_request_has_its_own_length_and_headers() {
        let mut parser = HeadParser::new("/q");
        for (body, key) in [(7, "a"), (1_000, "a"), (1_000, "b"), (0, "a")] {
            let text = head(&body.to_string(), key);
            (0..text.len()).for_each(|len| assert_eq!(parser.parse(&text.as_bytes()[..len]), Parsed::Incomplete));
            assert_eq!(parser.parse(format!("{text}12").as_bytes()), Parsed::Post { head: text.len(), body });
            assert_eq!(parser.headers()["x-api-key"], key);
        }
    }

    #[test]
    fn unusual_requests_are_left_to_the_server_also_after_a_plain_one() {
        let lengths = ["", "+7", "7, 7", "0x7", "7 7", "99999999999999999999"].map(|length| head(length, "a"));
        let more = [
            "Content-Length: 7",
            "Transfer-Encoding: chunked",
            "Expect: 100-continue",
            "Connection: close",
            "Origin: x",
            " x",
        ];
        let more = more.map(|line| head(&format!("7\r\n{line}"), "a"));
        let changed = [("POST", "PUT"), ("/q", "/q?a"), ("1.1", "1.0"), ("Content", "No")];
        let changed = changed.map(|(from, to)| head("7", "a").replace(from, to));
        for text in lengths.into_iter().chain(more).chain(changed).chain([head("7", &"a".repeat(HEAD_BYTES_MAX))]) {
            let mut parser = HeadParser::new("/q");
            parser.parse(head("7", "a").as_bytes());
            assert_eq!(parser.parse(text.as_bytes()), Parsed::Other, "{text}");
        }
    }
}
