//! Says which statuses a response counts as. It is the one rule for all gateways.
//!
//! gRPC answers a failed call with the status 200, and names the failure in `grpc-status`. Only the
//! response's head is read, so a failure in the trailers stays unknown.

use arrayvec::ArrayVec;

/// What a gateway has read in the head of a response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseStatus<'a> {
    /// The HTTP status.
    pub http: u16,
    /// The value of `grpc-status`. It is empty without that header.
    pub grpc: &'a [u8],
}

impl ResponseStatus<'_> {
    /// The HTTP status always stays, so a caller who provokes a `grpc-status` escapes no limit.
    pub fn counts_as(self) -> ArrayVec<u16, 2> {
        let mut statuses = ArrayVec::new();
        statuses.push(self.http);
        // Any other status hides no failure.
        if (200..300).contains(&self.http) {
            statuses.extend(failure_of(self.grpc));
        }
        statuses
    }
}

/// The HTTP status for a gRPC code, as `google/rpc/code.proto` gives it, or `None` for no failure.
fn failure_of(grpc_status: &[u8]) -> Option<u16> {
    // Envoy joins repeated lines with commas, and the other gateways send only the first line.
    let text = grpc_status.split(|byte| *byte == b',').next()?.trim_ascii();
    if text.is_empty() {
        return None;
    }
    let code: Option<u8> = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    let status = match code {
        Some(0) => return None,
        Some(1) => 499,
        Some(3 | 9 | 11) => 400,
        Some(4) => 504,
        // That file gives 501 for `UNIMPLEMENTED`, but gateways answer an unknown path with it.
        Some(5 | 12) => 404,
        Some(6 | 10) => 409,
        Some(7) => 403,
        Some(8) => 429,
        Some(14) => 503,
        Some(16) => 401,
        // A client takes any value that it does not know for `UNKNOWN`.
        _ => 500,
    };
    Some(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(http: u16, grpc: &[u8]) -> Vec<u16> {
        ResponseStatus { http, grpc }.counts_as().to_vec()
    }

    #[test]
    fn a_failure_counts_beside_the_status_that_hides_it() {
        for grpc in ["16", " 16\t", "016", "+16", "16,0"] {
            assert_eq!(counted(200, grpc.as_bytes()), [200, 401], "{grpc}");
        }
        assert_eq!(counted(204, b"7"), [204, 403]);
    }

    #[test]
    fn a_success_and_a_visible_failure_count_only_as_themselves() {
        for (http, grpc) in [(200, ""), (200, "0"), (200, "00"), (401, "0"), (401, "14")] {
            assert_eq!(counted(http, grpc.as_bytes()), [http], "{grpc}");
        }
    }

    #[test]
    fn an_odd_value_is_an_error_of_the_server() {
        for grpc in [&b"17"[..], b"256", b"-1", b"1 6", b"ok", b"\xff", &[b'9'; 99]] {
            assert_eq!(counted(200, grpc), [200, 500], "{}", grpc.escape_ascii());
        }
    }
}
