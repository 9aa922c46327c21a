//! The counter in Zig, with the same commands, answers and data as the counter in Rust.
//!
//! The commands {"add":5} and "reset" return the new value. The query null returns the value. Do not keep
//! data in global variables, because every call starts from the module's initial memory.
//!
//! docs/reference/other-languages.md shows how to build and deploy this file.

const std = @import("std");

extern "quorate" fn store_get(key: [*]const u8, key_len: u32, out: [*]u8, out_cap: u32) i64;
extern "quorate" fn store_put(key: [*]const u8, key_len: u32, value: [*]const u8, value_len: u32) void;

// The manifest, which is JSON in a custom section.
comptime {
    asm (
        \\.section .custom_section.quorate_manifest,"",@
        \\.ascii "{\"name\":\"counter\",\"version\":\"0.1.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\"}"
        \\.text
    );
}

/// The name of this function is the version of the interface. It is never called.
export fn quorate_abi_v1() void {}

/// Memory of one call.
var arena = std.heap.ArenaAllocator.init(std.heap.wasm_allocator);

/// Called before each call, for the memory of its input.
export fn quorate_alloc(length: u32) ?[*]u8 {
    _ = arena.reset(.retain_capacity);
    const input = arena.allocator().alloc(u8, length) catch return null;
    return input.ptr;
}

export fn quorate_apply(input: [*]const u8, length: u32) u64 {
    // Only commands matter to a counter.
    if (input[53] != 1) return success("");
    const value = command(input[62..length]) catch return failure("malformed command");
    const text = std.fmt.allocPrint(arena.allocator(), "{d}", .{value}) catch unreachable;
    store_put(key.ptr, key.len, text.ptr, text.len);
    return success(text);
}

export fn quorate_query(input: [*]const u8, length: u32) u64 {
    if (!is(input[62..length], "null")) return failure("malformed query");
    const text = std.fmt.allocPrint(arena.allocator(), "{d}", .{stored()}) catch unreachable;
    return success(text);
}

/// Key of `Item::new("value")` in Rust, which ends with a zero byte.
const key = "value\x00";

/// Returns the new value.
fn command(payload: []const u8) !u64 {
    if (is(payload, "\"reset\"")) return 0;
    const Sum = struct { add: u64 };
    const sum = try std.json.parseFromSliceLeaky(Sum, arena.allocator(), payload, .{});
    return stored() +| sum.add;
}

fn is(payload: []const u8, json: []const u8) bool {
    return std.mem.eql(u8, std.mem.trim(u8, payload, " \n\r\t"), json);
}

fn stored() u64 {
    var digits: [20]u8 = undefined;
    const length = store_get(key.ptr, key.len, &digits, digits.len);
    if (length < 0) return 0;
    return std.fmt.parseInt(u64, digits[0..@intCast(length)], 10) catch unreachable;
}

/// Returns pointer and length of an outcome: the byte 0, and then the response.
fn success(response: []const u8) u64 {
    return outcome(&.{ "\x00", response });
}

/// Returns an application error with the code 1, which drops all changes of the call.
fn failure(text: []const u8) u64 {
    return outcome(&.{ "\x01\x01\x00\x00\x00", text });
}

fn outcome(parts: []const []const u8) u64 {
    const bytes = std.mem.concat(arena.allocator(), u8, parts) catch unreachable;
    return @as(u64, @intFromPtr(bytes.ptr)) << 32 | bytes.len;
}
