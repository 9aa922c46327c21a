//! The first module and the limits of a new cluster, from the table `[genesis]`.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use quorate_core::limits::Limits;
use quorate_core::module::ModuleLimits;
use quorate_engine::Engine;
use quorate_gateway::genesis::{Genesis, UNREADABLE, UnusableModule};

use crate::config::{Builtin, Config, ModuleSource};

/// Modules that are built into the binary.
const KV: &[u8] = include_bytes!("../../../../modules/prebuilt/kv.wasm");
const COUNTER: &[u8] = include_bytes!("../../../../modules/prebuilt/counter.wasm");
const WORK_QUEUE: &[u8] = include_bytes!("../../../../modules/prebuilt/work-queue.wasm");

/// Returns the limits and the first module of a new cluster.
pub(crate) fn genesis(config: &Config, engine: &Engine) -> Genesis {
    let limits = limits(config);
    match first_module(config, &limits.module, engine) {
        Ok(module) => Genesis::new(limits, module),
        Err(unusable) => Genesis::without_module(limits, unusable),
    }
}

fn first_module(
    config: &Config,
    limits: &ModuleLimits,
    engine: &Engine,
) -> Result<Vec<u8>, UnusableModule> {
    let module = match &config.genesis.module {
        ModuleSource::Builtin(Builtin::Kv) => KV.to_vec(),
        ModuleSource::Builtin(Builtin::Counter) => COUNTER.to_vec(),
        ModuleSource::Builtin(Builtin::WorkQueue) => WORK_QUEUE.to_vec(),
        ModuleSource::File(path) => {
            read_module(path, limits.module_bytes_max).map_err(|error| UnusableModule {
                code: UNREADABLE,
                reason: format!("cannot be read: {}: {error}", path.display()),
            })?
        }
    };
    engine.check(&module, limits).map_err(|rejected| UnusableModule {
        code: rejected.code,
        reason: format!("is refused: {} ({})", rejected.detail, rejected.code),
    })?;
    Ok(module)
}

/// Reads at most one byte more than `bytes_max`, which shows that the module is too large.
fn read_module(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for its writer.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
    }
    let mut bytes = Vec::new();
    let file = File::open(path)?;
    file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn limits(config: &Config) -> Limits {
    let table = &config.genesis;
    let ms = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
    Limits {
        module: ModuleLimits {
            fuel_per_command: table.fuel_per_command,
            memory_bytes_max: crate::compat::usable_memory(table.memory_max.get()),
            ..ModuleLimits::default()
        },
        session_timeout_ms: ms(table.session_timeout),
        session_timeout_min_ms: ms(table.session_timeout_min),
        session_timeout_max_ms: ms(table.session_timeout_max),
        sessions_max: table.sessions_max.into(),
        cached_responses_max: table.requests_in_flight_per_session,
        command_bytes_max: table.command_max.get(),
        ..Limits::default()
    }
}
