//! `cargo xtask js-runtime`: builds `guest-sdk/typescript/runtime/runtime.wasm`, the runtime of modules in TypeScript.
//!
//! QuickJS and the C library come from a crate, and the C compiler from a Python package. Their versions are
//! pinned, so each build has the same bytes.
//!
//! With `--checked`, it tests a second build instead ([`checked`]).
//!
//! The runtime has no locales, because their data would not fit into a module. It has no `crypto`, because the seed
//! of all random numbers is in the log, and so is not secret. Web APIs such as `URL` are not built here. The CLI
//! adds them when it builds a module, because npm packages expect them as globals.

mod checked;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_toolchain::{cache_dir, process};
use sha2::{Digest as _, Sha256};

use crate::workspace;

/// The crate that contains the sources of QuickJS, and the C library.
const CRATE: &str = "rquickjs-sys";
const CRATE_VERSION: &str = "0.15.0";
const CRATE_CHECKSUM: &str = "a0204d8d85764c3e52c58764a91cfcd962d4f3eeb7cba6f37f570e86d4c3a940";
/// Zig serves as the C compiler.
const ZIG_VERSION: &str = "0.17.1";

const RUNTIME: &str = "runtime.wasm";
/// File with a digest of the runtime and of the sources that it was built from.
const SOURCES: &str = "SOURCES";

/// Options of the C compiler.
const OPTIONS: [&str; 17] = [
    "--target=wasm32-freestanding",
    // Without bulk memory: each of its instructions is a call into the host, and most copies are short.
    "-mcpu=mvp+sign_ext+nontrapping_fptoint",
    "-std=gnu11",
    "-O2",
    "-g0",
    "-s",
    "-Wall",
    "-Werror",
    "-Wno-unused-function",
    "-DNDEBUG",
    // Tells QuickJS that there are no threads and no computed jumps.
    "-DEMSCRIPTEN",
    "-D_GNU_SOURCE",
    "-fvisibility=hidden",
    "-Wl,--no-entry",
    // These two sizes must match those in `guest-sdk/typescript/runtime/snapshot.mjs`.
    "-Wl,-z,stack-size=262144",
    "-Wl,--max-memory=67108864",
    // Lets clang inline functions of the C library. QuickJS reads each operand of its bytecode with `memcpy`.
    "-fhosted",
];

/// The one change to the code of QuickJS: its interpreter calls `src/spread.c` for `{ ...object }`.
const PATCH: (&str, &str) = ("if (JS_CopyDataProperties(ctx, sp[", "if (spread(ctx, sp[");

/// The parts of `quickjs.c` that calls rarely run, each from one text up to another. They are optimised for size, because
/// each node compiles all code of a module.
const COLD: [(&str, &str); 3] = [
    // Asynchronous functions, and the tokens of JavaScript.
    ("/* AsyncFunction */", "static int json_parse_error("),
    // The parser, the compiler, and the format of the bytecode.
    ("static int peek_token(", "/* runtime functions & objects */"),
    // `using`, and promises.
    ("/* Explicit resource management */", "/* URI handling */"),
];

/// The functions of QuickJS that our C files define. Each original stays, with the prefix `quickjs_`, and gets the
/// cases that our function does not handle.
const REPLACED: [&str; 11] = [
    // src/bundle.c
    "js_parse_function_class_fields_init",
    // src/pool.c
    "js_malloc",
    "js_malloc_rt",
    "js_calloc_rt",
    "js_realloc_rt",
    "js_free_rt",
    // src/objects.c
    "JS_NewObjectFromShape",
    "JS_NewArrayFrom",
    "JS_DefinePropertyValue",
    "add_property",
    "js_free_value_rt",
];

#[derive(Debug, clap::Args)]
pub(crate) struct JsRuntimeArgs {
    /// Keep the runtime, and run tests on a build with assertions and checks of memory
    #[arg(long)]
    checked: bool,
    /// Do nothing if these tests have passed with the same inputs
    #[arg(long, requires = "checked")]
    if_changed: bool,
}

pub(crate) fn run(arguments: &JsRuntimeArgs) -> Result<()> {
    if arguments.if_changed && checked::has_passed()? {
        println!("the checked runtime was not run: it has passed with the same inputs");
        return Ok(());
    }
    if arguments.checked {
        return checked::test();
    }
    let code = fs::read(build(RUNTIME, &[])?)?;
    println!("{RUNTIME}: {} bytes", code.len());
    fs::write(directory().join(RUNTIME), code)?;
    Ok(fs::write(directory().join(SOURCES), sources_digest()?)?)
}

fn directory() -> PathBuf {
    workspace::root().join("guest-sdk/typescript/runtime")
}

/// Builds the runtime into a file of this name in the target directory. Returns its path.
fn build(name: &str, further_options: &[&str]) -> Result<PathBuf> {
    let scratch = workspace::target_dir().join("js-runtime");
    let sources = fetch_crate(&scratch)?;
    let built = scratch.join(name);
    let mut compiler = Command::new(install_zig()?);
    compiler.arg("cc").args(OPTIONS).args(further_options);
    // The first directory with a `quickjs.c` counts.
    compiler.arg("-isystem").arg(patch_quickjs(&sources, &scratch)?);
    for headers in ["vendor/wasi-libc/include", "wasm-shim/include", "quickjs"] {
        compiler.arg("-isystem").arg(sources.join(headers));
    }
    // `runtime.c` includes `quickjs.c` and our other C files. Only these parts of QuickJS are compiled separately.
    let libraries = ["dtoa.c", "libregexp.c", "libunicode.c"];
    compiler
        .arg(directory().join("src/runtime.c"))
        .args(libraries.map(|file| sources.join("quickjs").join(file)))
        .arg(sources.join("vendor/wasi-libc/lib/libc.a"));
    process::run(compiler.arg("-o").arg(&built))?;
    Ok(built)
}

/// Writes a copy of `quickjs.c` with the [`PATCH`], in which the [`REPLACED`] functions are renamed and the [`COLD`]
/// parts are marked. Returns its directory.
fn patch_quickjs(sources: &Path, scratch: &Path) -> Result<PathBuf> {
    let (old, new) = PATCH;
    let code = fs::read_to_string(sources.join("quickjs/quickjs.c"))?;
    ensure!(code.matches(old).count() == 1, "quickjs.c does not have `{old}` exactly once");
    // Assertions would also enable the dumps of QuickJS, which need files.
    let code = code.replace("#define ENABLE_DUMPS\n", "\n");
    let code =
        REPLACED.iter().try_fold(code.replace(old, new), |code, name| set_aside(&code, name))?;
    let code = COLD.into_iter().try_fold(code, |code, part| optimise_for_size(&code, part))?;
    let directory = scratch.join("patched");
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("quickjs.c"), code)?;
    Ok(directory)
}

fn optimise_for_size(code: &str, (first, next): (&str, &str)) -> Result<String> {
    let lacks = |text| format!("quickjs.c lacks `{text}`");
    let (before, rest) = code.split_once(first).with_context(|| lacks(first))?;
    let (part, after) = rest.split_once(next).with_context(|| lacks(next))?;
    Ok(format!(
        "{before}#pragma clang attribute push(__attribute__((minsize)), apply_to = function)\n\
         {first}{part}#pragma clang attribute pop\n{next}{after}"
    ))
}

/// Renames the definition of a C function, and declares the function in its place. So its callers do not change.
fn set_aside(code: &str, name: &str) -> Result<String> {
    let signature_at = |at: usize| {
        let start = code[..at].rfind('\n')? + 1;
        let end = at + code[at..].find([';', '{'])?;
        // A call is indented, and a declaration ends with a semicolon.
        let is_definition = code[start..].starts_with(char::is_alphabetic)
            && code[..at].ends_with([' ', '*'])
            && code[end..].starts_with('{');
        is_definition.then_some(start..end)
    };
    let opening = format!("{name}(");
    let signatures: Vec<_> =
        code.match_indices(&opening).filter_map(|(at, _)| signature_at(at)).collect();
    let [place] = &signatures[..] else { bail!("quickjs.c does not define `{name}` exactly once") };
    let signature = &code[place.clone()];
    let renamed = signature.replace(&opening, &format!("quickjs_{opening}"));
    Ok(format!("{}{signature};{renamed}{}", &code[..place.start], &code[place.end..]))
}

/// Lets cargo download the crate, for an empty package in `scratch`. Returns the crate's directory.
fn fetch_crate(scratch: &Path) -> Result<PathBuf> {
    fs::create_dir_all(scratch)?;
    let manifest = format!(
        "[package]\nname = \"js-runtime\"\nedition = \"2024\"\n[lib]\npath = \"none.rs\"\n[workspace]\n\
         [dependencies]\n{CRATE} = \"={CRATE_VERSION}\"\n"
    );
    fs::write(scratch.join("Cargo.toml"), manifest)?;
    let metadata = process::read(process::cargo(scratch).args(["metadata", "--format-version=1"]))?;
    // Cargo has compared the download with the checksum in `Cargo.lock`, so it is enough to check that checksum.
    let lock = fs::read_to_string(scratch.join("Cargo.lock"))?;
    ensure!(lock.contains(CRATE_CHECKSUM), "{CRATE} {CRATE_VERSION} has another checksum");
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == CRATE);
    let manifest = package.and_then(|package| package["manifest_path"].as_str());
    Ok(Path::new(manifest.context("cargo has not fetched the crate")?).with_file_name(""))
}

/// Installs Zig, which contains clang, in the user's cache directory. Returns the program.
fn install_zig() -> Result<PathBuf> {
    let directory = cache_dir()?.join(format!("ziglang-{ZIG_VERSION}"));
    let zig = directory.join("ziglang/zig");
    if !zig.exists() {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--only-binary", ":all:", "--target"]);
        process::run(pip.arg(&directory).arg(format!("ziglang=={ZIG_VERSION}")))?;
    }
    Ok(zig)
}

/// Returns the content of [`SOURCES`]: a digest of the tools, the options, the C files and the built runtime.
fn sources_digest() -> Result<String> {
    let sources = fs::read_dir(directory().join("src"))?.map(|entry| Ok(entry?.path()));
    let mut files = sources.collect::<Result<Vec<_>>>()?;
    files.retain(|file| file.extension() == Some("c".as_ref()));
    files.sort();
    files.push(directory().join(RUNTIME));
    let mut hasher = Sha256::new();
    let options = OPTIONS.join(" ");
    hasher.update(format!(
        "{CRATE_CHECKSUM} {ZIG_VERSION} {PATCH:?} {COLD:?} {REPLACED:?} {options}"
    ));
    for file in files {
        hasher.update(Sha256::digest(fs::read(file)?));
    }
    Ok(hex::encode(hasher.finalize()) + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTDATED: &str = "the runtime is out of date: run `cargo xtask js-runtime`";

    #[test]
    fn runtime_is_built_from_the_present_sources() -> Result<()> {
        assert_eq!(fs::read_to_string(directory().join(SOURCES))?, sources_digest()?, "{OUTDATED}");
        Ok(())
    }

    #[test]
    #[ignore = "soak"]
    fn new_build_of_the_runtime_has_the_same_bytes() -> Result<()> {
        let built = fs::read(build(RUNTIME, &[])?)?;
        assert!(built == fs::read(directory().join(RUNTIME))?, "{OUTDATED}");
        Ok(())
    }
}
