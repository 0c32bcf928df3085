//! Compares the codec in `contrib/lua/rlnode.lua` with the Rust one.

use std::path::Path;

use limiter::{Op, Request};
use wire::RequestWriter;

use super::{conf, program, start};
use crate::integrations::proxy::LUA;

/// Runs `code` as an nginx request handler, and returns its output.
#[track_caller]
fn run_lua(program: &Path, code: &str) -> String {
    let server = format!("listen PORT; location / {{ content_by_lua_block {{ {code} }} }}");
    let http = format!("lua_package_path \"{LUA}/?.lua;;\"; server {{ {server} }}");
    let proxy = start(program, &conf(&http, &[]));
    let response = proxy.connection().get("/");
    assert_eq!(response.status, 200, "{}", proxy.log.text());
    response.text()
}

/// The Lua encoder matches the Rust encoder byte for byte.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn lua_encodes_the_same_request_frames() {
    let Some(program) = program() else { return };
    let output = run_lua(
        &program,
        r#"
        local rlnode = require("rlnode")
        local checks = {
            { id = 7, key = "alice", endpoint = "GET /" },
            { id = 2 ^ 48, key = "\0\255", cost = 2 ^ 53, attributes = { plan = "pro" } },
            { id = 1, key = "-", peek = true },
            { id = 0, key = ("k"):rep(1100), endpoint = ("e"):rep(64364), cost = 0 },
        }
        for _, check in ipairs(checks) do
            ngx.say((rlnode.question(check):gsub(".", function(c) return ("%02x"):format(c:byte()) end)))
        end
        for _, fault in ipairs({
            { key = "" }, { key = ("k"):rep(65474) }, { cost = -1 }, { cost = 1.5 }, { id = 2 ^ 49 },
            { endpoint = 1 }, { attributes = { [""] = "x" } }, { attributes = { x = 1 } },
        }) do
            fault.id = fault.id or 1
            fault.key = fault.key or "k"
            ngx.say(tostring(rlnode.question(fault)))
        end
        "#,
    );
    // These fill a frame of the maximum size.
    let (long_key, long_endpoint) = ("k".repeat(1_100), "e".repeat(64_364));
    let two =
        Request::check(b"", b"\0\xff").with_unit_cost(b"", 1 << 53).with_attribute(b"plan", b"pro");
    let requests = [
        (7, Request::check(b"GET /", b"alice")),
        (1 << 48, two),
        (1, Request::check(b"", b"-").with_op(Op::Peek)),
        (0, Request::check(long_endpoint.as_bytes(), long_key.as_bytes()).with_unit_cost(b"", 0)),
    ];
    let mut lines = output.lines();
    for (id, request) in requests {
        assert_eq!(lines.next(), Some(frame_of(id, &request).as_str()), "{id}");
    }
    assert_eq!(lines.collect::<Vec<_>>(), ["nil"; 8]);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn frame_of(id: u64, request: &Request<'_>) -> String {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, id);
    writer.check(request, None).expect("it fits");
    writer.finish();
    hex(&frame)
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn lua_normalises_paths_like_the_node() {
    let Some(program) = program() else { return };
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/daemon/paths.tsv");
    let code = r#"
        local rlnode = require("rlnode")
        for line in io.lines("LIST") do
            local sent = line:match("^[^\t]*")
            ngx.say(sent, "\t", rlnode.normal(sent))
        end
    "#;
    let output = run_lua(&program, &code.replace("LIST", list));
    assert_eq!(output, std::fs::read_to_string(list).expect("the list"));
}

/// The decoder rejects truncated replies, and survives corrupted ones.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn lua_decodes_only_valid_replies() {
    let Some(program) = program() else { return };
    let golden = include_str!("../../../../crates/wire/tests/frame/vectors/reply_allowed.hex");
    let golden = golden.lines().filter_map(|line| line.split('#').next());
    let allowed: String = golden.flat_map(str::split_whitespace).collect();
    // A permanent denial: the flags are clear, and the wait is all ones.
    let mut denied = allowed.clone();
    denied.replace_range(46..48, "00");
    denied.replace_range(120..136, &"ff".repeat(8));
    let output = run_lua(
        &program,
        &r#"
        local rlnode = require("rlnode")
        local function bytes(hex)
            return (hex:gsub("..", function(c) return string.char(tonumber(c, 16)) end))
        end
        local function say(answer)
            local lines = {}
            for name, value in pairs(rlnode.headers(answer)) do
                lines[#lines + 1] = name .. ": " .. value
            end
            table.sort(lines)
            ngx.say(tostring(answer.allowed), " ", answer.reason, " ", table.concat(lines, ", "))
        end
        local allowed = bytes("ALLOWED")
        say(assert(rlnode.answer(allowed)))
        say(assert(rlnode.answer(bytes("DENIED"))))
        say({ allowed = true, reason = "ok", limit_name = "a", limit = 9, remaining = 0, reset_after_s = 90 })
        say({ allowed = false, reason = "banned", limit_name = "", retry_after_s = 60 })
        for length = 0, #allowed - 1 do
            assert(rlnode.answer(allowed:sub(1, length)) == nil, length)
        end
        local read = 0
        for at = 1, #allowed do
            for _, value in ipairs({ 0, 1, 127, 255 }) do
                local changed = allowed:sub(1, at - 1) .. string.char(value) .. allowed:sub(at + 1)
                local answer = rlnode.answer(changed)
                if answer then
                    rlnode.headers(answer)
                    read = read + 1
                end
            end
        end
        ngx.say(read > 0)
        "#
        .replace("ALLOWED", &allowed)
        .replace("DENIED", &denied),
    );
    let lines: Vec<_> = output.lines().collect();
    assert_eq!(
        lines,
        [
            "true ok RateLimit: \"per-key\";r=99;t=1, X-RateLimit-Limit: 100, \
             X-RateLimit-Remaining: 99, X-RateLimit-Reset: 1700000001",
            "false ok RateLimit: \"per-key\";r=99, X-RateLimit-Limit: 100, \
             X-RateLimit-Remaining: 99, X-RateLimit-Reset: 1700000001",
            "true ok RateLimit: \"a\";r=0, X-RateLimit-Limit: 9, X-RateLimit-Remaining: 0",
            "false banned Retry-After: 60",
            "true",
        ]
    );
}
