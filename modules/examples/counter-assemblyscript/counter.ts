// The counter in AssemblyScript, with the same commands, answers and data as the counter in Rust.
//
// The commands {"add":5} and "reset" return the new value. The query null returns the value. Do not keep
// data in global variables, because every call starts from the module's initial memory.
//
// docs/reference/other-languages.md shows how to build and deploy this file.

// @ts-ignore: decorator
@external("quorate", "store_get")
declare function storeGet(key: usize, keyLength: u32, out: usize, outLength: u32): i64;
// @ts-ignore: decorator
@external("quorate", "store_put")
declare function storePut(key: usize, keyLength: u32, value: usize, valueLength: u32): void;

// Key of `Item::new("value")` in Rust, which ends with a zero byte.
const KEY = String.UTF8.encode("value", true);

// Memory for the input of a call, and for its outcome: the bytes that it returns to the host. The garbage
// collector frees the buffers of earlier calls.
let input = new ArrayBuffer(0);
let outcome = new ArrayBuffer(0);

// The name of this function is the version of the interface. It is never called.
export function quorate_abi_v1(): void {}

// Called before each call, for the memory of its input.
export function quorate_alloc(length: u32): usize {
  input = new ArrayBuffer(length);
  return changetype<usize>(input);
}

export function quorate_apply(pointer: usize, length: u32): u64 {
  // Byte 53 of the header is the kind of call, and 1 is a command. A counter ignores the other kinds.
  if (load<u8>(pointer, 53) != 1) return success("");
  const command = payload(pointer, length);
  // "reset" stores this 0. Any other command must be an addition.
  let value: u64 = 0;
  if (command != '"reset"') {
    // Take the digits out of {"add":5}. Writing the command again then shows if it had exactly this form.
    const number = command.startsWith('{"add":') ? command.slice(7, -1) : "";
    const added = U64.parseInt(number);
    if (command != '{"add":' + added.toString() + "}") return failure("malformed command");
    const before = stored();
    value = before + added;
    // The value stops at the largest number.
    if (value < before) value = u64.MAX_VALUE;
  }
  const text = String.UTF8.encode(value.toString());
  storePut(changetype<usize>(KEY), KEY.byteLength, changetype<usize>(text), text.byteLength);
  return success(value.toString());
}

export function quorate_query(pointer: usize, length: u32): u64 {
  return payload(pointer, length) == "null" ? success(stored().toString()) : failure("malformed query");
}

// Returns the payload without spaces. An input starts with a header of 62 bytes.
function payload(pointer: usize, length: u32): string {
  return String.UTF8.decodeUnsafe(pointer + 62, length - 62).replaceAll(" ", "");
}

// Reads the value, which is stored as up to 20 decimal digits. A negative length means that it is not set.
function stored(): u64 {
  const digits = new ArrayBuffer(20);
  const length = storeGet(changetype<usize>(KEY), KEY.byteLength, changetype<usize>(digits), 20);
  return length < 0 ? 0 : U64.parseInt(String.UTF8.decodeUnsafe(changetype<usize>(digits), <usize>length));
}

// Returns pointer and length of an outcome: the byte 0, and then the response.
function success(response: string): u64 {
  return finish("\0" + response);
}

// Returns an application error, which drops all changes of the call: the byte 1, the error code 1 as a
// little-endian u32, and then the message.
function failure(text: string): u64 {
  return finish("\x01\x01\0\0\0" + text);
}

// Keeps the outcome in memory. Returns its pointer in the upper 32 bits, and its length in the lower ones.
function finish(bytes: string): u64 {
  outcome = String.UTF8.encode(bytes);
  return (<u64>changetype<usize>(outcome) << 32) | outcome.byteLength;
}
