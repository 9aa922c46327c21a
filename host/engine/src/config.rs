//! Configuration of wasmtime for engine level 1.
//!
//! Results of modules, their fuel (the count of executed instructions) and the depth of their recursion depend on these
//! settings. The *engine level* is the version of the settings, so all nodes must use the same level. Settings that a
//! module can notice are explicit, because the defaults of wasmtime may change.

use wasmtime::{
    Config, Enabled, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig, Strategy,
    WasmBacktraceDetails,
};

/// Engine level of this crate. It covers the wasmtime settings, the fuel costs and the fixed
/// limits.
///
/// A release with a new level must support the old one, too. A cluster raises its level only after all
/// nodes have the new release.
pub const LEVEL: u32 = 1;

/// Native stack for module code, in bytes. [`recursion`](crate::recursion) stops a module at an estimated 2 MiB. This
/// is 16 times as much, because the estimate can be too low. Pages that no call reaches take no memory.
const WASM_STACK_BYTES: usize = 32 << 20;
/// Native stack for a call, including the host functions that the module calls, in bytes.
pub(crate) const CALL_STACK_BYTES: usize = WASM_STACK_BYTES + (1 << 20);
/// Recommended stack of threads that call modules, in bytes. On a smaller stack, each call starts a
/// thread of its own.
pub const THREAD_STACK_BYTES: usize = CALL_STACK_BYTES + (5 << 20);
/// Size of a page of WebAssembly memory.
pub(crate) const PAGE_BYTES: usize = 64 << 10;
/// Largest memory of a module that a cluster can allow, in bytes.
pub const MEMORY_BYTES_CEILING: u64 = 1 << 30;
/// Most elements of a module's table.
pub const TABLE_ELEMENTS_MAX: u32 = 20_000;
/// Most instances that one engine has at the same time, besides those for queries. A node that needs more fails.
pub const INSTANCES_MAX: u32 = 64;

/// Widest span of a module's data that always gets an *image*, which each new instance maps. Without an image, each
/// instance copies all data. Constants can be spread that widely, because their temporary buffers leave gaps.
pub(crate) const IMAGE_BYTES_MAX: u64 = 64 << 20;
/// Metadata of an instance, in bytes. Enough for a module that reaches all limits of admission.
const INSTANCE_BYTES_MAX: usize = 2 << 20;
/// Memory that stays allocated for the next instance, in bytes.
pub(crate) const KEEP_RESIDENT_BYTES: usize = 4 << 20;
const BACKTRACE_FRAMES_MAX: usize = 64;
/// The module's own memory, and its card table.
const MEMORIES_PER_INSTANCE: u32 = 2;

/// Returns the settings of wasmtime. It counts no fuel, because [the rewritten module](crate::rewrite) does that.
pub(crate) fn wasmtime_config(instances_max: u32) -> Config {
    let mut config = Config::new();
    config
        .strategy(Strategy::Cranelift)
        .cranelift_opt_level(OptLevel::Speed)
        .cranelift_nan_canonicalization(true)
        // Only the hints of the rewrite remain in a module.
        .wasm_branch_hinting(true)
        .max_wasm_stack(WASM_STACK_BYTES)
        // Not used, but must not be smaller than `max_wasm_stack`.
        .async_stack_size(WASM_STACK_BYTES)
        .memory_may_move(false)
        .memory_init_cow(true)
        .memory_guaranteed_dense_image_size(IMAGE_BYTES_MAX)
        .parallel_compilation(true)
        .wasm_backtrace_max_frames(std::num::NonZeroUsize::new(BACKTRACE_FRAMES_MAX))
        // The default depends on an environment variable.
        .wasm_backtrace_details(WasmBacktraceDetails::Disable)
        .allocation_strategy(InstanceAllocationStrategy::Pooling(pool(instances_max)));
    choose_wasm_proposals(&mut config);
    // Loop-invariant code motion can move any amount of work out of a branch that is never taken, and so never pays fuel.
    // SAFETY: the flag only turns an optimisation off, as wasmtime does when it counts fuel itself.
    #[expect(unsafe_code, reason = "wasmtime has no safe setting for this")]
    unsafe {
        config.cranelift_flag_set("enable_licm", "false");
    }
    config
}

/// Enables the *proposals* (extensions of WebAssembly) that rustc and clang use by default for
/// `wasm32-unknown-unknown`, and disables the others.
///
/// Some proposals have no switch in this build of wasmtime. Threads, GC types and exceptions are always off. Reference
/// types and function references are always on, so admission has to refuse modules that use function references. It
/// also refuses multiple memories, which are on for the card table.
fn choose_wasm_proposals(config: &mut Config) {
    config
        .wasm_multi_value(true)
        .wasm_bulk_memory(true)
        .wasm_simd(false)
        .wasm_relaxed_simd(false)
        .relaxed_simd_deterministic(true)
        .wasm_multi_memory(true)
        .wasm_memory64(false)
        .wasm_tail_call(false)
        .wasm_extended_const(false)
        .wasm_gc(false)
        .wasm_stack_switching(false)
        .wasm_wide_arithmetic(false)
        .wasm_custom_page_sizes(false)
        .wasm_compact_imports(false);
}

fn pool(instances_max: u32) -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_core_instances(instances_max)
        .total_memories(instances_max * MEMORIES_PER_INSTANCE)
        .total_tables(instances_max)
        .max_core_instance_size(INSTANCE_BYTES_MAX)
        .max_memories_per_module(MEMORIES_PER_INSTANCE)
        .max_tables_per_module(1)
        .max_memory_size(MEMORY_BYTES_CEILING as usize)
        .table_elements(TABLE_ELEMENTS_MAX as usize)
        .linear_memory_keep_resident(KEEP_RESIDENT_BYTES)
        .table_keep_resident(64 << 10)
        // Resets only the pages that were written. Needs Linux 6.7.
        .pagemap_scan(Enabled::Auto);
    pool
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change here needs a new engine level.
    #[test]
    fn settings_of_level_1_never_change() {
        // Most settings have no getter, so read them from the debug output.
        let facts = format!("{:?}", wasmtime_config(1));
        let proposals: Vec<&str> = facts
            .split(", ")
            .filter_map(|fact| {
                let fact = fact.strip_prefix("Config { ").unwrap_or(fact);
                fact.strip_prefix("wasm_")?.strip_suffix(": true")
            })
            .collect();
        assert_eq!(
            proposals,
            [
                "mutable_global",
                "saturating_float_to_int",
                "sign_extension",
                "reference_types",
                "multi_value",
                "bulk_memory",
                "floats",
                "multi_memory",
                "function_references",
                "call_indirect_overlong",
                "bulk_memory_opt",
            ]
        );
        for fact in [
            "strategy: Some(Cranelift)",
            r#""enable_nan_canonicalization": ("true""#,
            r#""opt_level": ("speed""#,
            r#""enable_licm": ("false""#,
            "relaxed_simd_deterministic: true",
            "memory_may_move: false",
        ] {
            assert!(facts.contains(fact), "{fact}");
        }
    }

    /// Admission refuses these modules, too, but with another parser.
    #[test]
    fn wasmtime_refuses_disabled_proposals() {
        let engine = wasmtime::Engine::new(&wasmtime_config(1)).expect("a valid configuration");
        for (proposal, wat) in [
            ("SIMD", "(module (func (drop (v128.const i64x2 0 0))))"),
            ("threads", "(module (memory 1 1 shared))"),
            ("64-bit memory", "(module (memory i64 1 1))"),
            ("tail calls", "(module (func $f (return_call $f)))"),
            (
                "extended constant expressions",
                "(module (global i32 (i32.add (i32.const 1) (i32.const 2))))",
            ),
            ("external references", "(module (func (param externref)))"),
            ("garbage collection", "(module (type (struct)))"),
            ("exceptions", "(module (tag $e) (func (throw $e)))"),
            (
                "wide arithmetic",
                "(module (func (result i64 i64)
                     (i64.mul_wide_u (i64.const 1) (i64.const 2))))",
            ),
            ("custom page sizes", "(module (memory 1 1 (pagesize 1)))"),
        ] {
            let code = wat::parse_str(wat).expect("valid text");
            assert!(wasmtime::Module::validate(&engine, &code).is_err(), "{proposal}");
        }
    }
}
