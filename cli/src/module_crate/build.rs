//! Turns a crate into a module that nodes admit, for `quorate module build` and `quorate dev --watch`.
//!
//! 1. Cargo compiles the crate, with the feature `schema` of quorate-guest unless only that feature has errors.
//! 2. The code that no node can call is removed.
//! 3. The module runs to build its constants, and its memory is saved.
//! 4. If the result is too large for a node, the build starts again with the next [`Profile`].
//! 5. The module runs to return the schema of its payloads, which is appended as a custom section.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_core::module::{ModuleLimits, ModuleRejection};
use quorate_engine::{
    Callers, ConstantsError, Engine, prepare_constants, prune, readable_backtrace,
    require_isolation,
};

use super::cargo_run::{CargoOutcome, CargoRun, Shown, StopSwitch};
use super::inputs::prerequisites;
use super::outside_world::{self, OutsideUses};
use super::{BuildOptions, ModuleCrate, Profile, Singleton};
use crate::error::{CliError, Result, Slug};
use crate::library::warn_if_outdated;
use crate::module_file::admission::{file_rejected, limits_for, warn_of_raised_limits};
use crate::module_file::{read_module, schema};

/// Printed if the module compiles, but its build with the feature `schema` fails.
const NO_SCHEMA: &str = "\
warning: the module is built, but without a schema; the errors above concern only the schema
  It has no typed clients, and `quorate module deploy` cannot tell whether it breaks clients.
  hint: derive JsonSchema for its payload types, and use the quorate-guest of this release";
/// The rules of admission that smaller code may meet.
const SIZE_RULES: [&str; 3] = ["module-limit", "module-table", "module-too-large"];
const IMPORT_RULE: &str = "module-import";

pub(crate) struct CrateBuild<'a> {
    pub(crate) module: &'a ModuleCrate,
    pub(crate) engine: &'a Engine,
    pub(crate) is_colored: bool,
    pub(crate) stop: Option<&'a StopSwitch>,
}

pub(crate) struct BuiltCrate {
    pub(crate) code: Vec<u8>,
    /// The files that the compiler has read, such as those of `include_str!`.
    pub(crate) sources: Vec<PathBuf>,
}

/// The output of cargo for the first profile.
struct FirstBuild {
    file: PathBuf,
    options: BuildOptions,
}

impl CrateBuild<'_> {
    /// Builds the module with the first of `profiles` that nodes admit. Prints the compiler's messages. Blocks.
    pub(crate) fn run(&self, profiles: &[Profile]) -> Result<BuiltCrate> {
        let first = self.compile_first(profiles[0])?;
        let options = &first.options;
        let mut code = self.first_admitted(profiles, &first)?;
        let sources = prerequisites(&first.file.with_extension("d"));
        self.warn(&code, &sources, options);
        if options.schema_feature.is_some() {
            let json = schema::ask_module(self.engine, self.name(), &code)?;
            code = schema::append(self.name(), &code, &json)?;
        }
        warn_of_raised_limits(&code);
        Ok(BuiltCrate { code, sources })
    }

    /// Errors name the crate, because the path of a compiled file means nothing to the user.
    fn name(&self) -> &Path {
        Path::new(self.module.package.name.as_str())
    }

    fn compile_first(&self, profile: Profile) -> Result<FirstBuild> {
        let own = self.own_singletons()?;
        let mut options = BuildOptions { schema_feature: self.module.schema_feature(), own };
        match self.run_cargo(profile, &options, Shown::All)? {
            CargoOutcome::Compiled(file) => return Ok(FirstBuild { file, options }),
            CargoOutcome::MayLackSchema if options.schema_feature.is_some() => {}
            _ => return Err(self.module.build_failed()),
        }
        options.schema_feature = None;
        let file = self.compile(profile, &options, Shown::All)?;
        eprintln!("{NO_SCHEMA}");
        Ok(FirstBuild { file, options })
    }

    /// Returns the singletons that the module has itself.
    fn own_singletons(&self) -> Result<Vec<Singleton>> {
        let mut own = Vec::new();
        for singleton in Singleton::ALL {
            if !self.module.sources.has_name(|name| singleton.is_named_by(name)) {
                continue;
            }
            let mut trial = BuildOptions { schema_feature: None, own: own.clone() };
            trial.own.push(singleton);
            if let CargoOutcome::Compiled(file) =
                self.run_cargo(Profile::Plain, &trial, Shown::Nothing)?
                && singleton.is_in(&read_module(&file)?)
            {
                own.push(singleton);
            }
        }
        Ok(own)
    }

    fn first_admitted(&self, profiles: &[Profile], first: &FirstBuild) -> Result<Vec<u8>> {
        let options = &first.options;
        let mut file = first.file.clone();
        let mut profiles = profiles.iter().copied().peekable();
        let mut of_release = None;
        let mut oversized = None;
        while let Some(profile) = profiles.next() {
            let why = match self.finish(&file, profile, options)? {
                Ok(code) => match self.exceeded_size(&code) {
                    None => return Ok(code),
                    Some(why) => {
                        oversized.get_or_insert(code);
                        why
                    }
                },
                Err(why) => why,
            };
            let detail = why.detail.split(';').next().unwrap_or_default().to_owned();
            if profile == Profile::Release {
                // The other profiles remove no code that this one keeps. They only make the same code smaller.
                let may_pass_later = SIZE_RULES.contains(&why.code);
                of_release = Some(why);
                if !may_pass_later {
                    break;
                }
            }
            if let Some(next) = profiles.peek() {
                let (tried, next_one) = (profile.description(), next.description());
                eprintln!("note: after the build {tried}, {detail}; building {next_one}");
                file = self.compile(*next, options, Shown::Errors)?;
            }
        }
        // A cluster admits this module once its limit is raised.
        if let Some(code) = oversized {
            return Ok(code);
        }
        let why = of_release.expect("each list of profiles has `Release`");
        Err(self.explain(&why, &file, options))
    }

    /// Returns the rejection by a new cluster, if the module is too large for it.
    fn exceeded_size(&self, code: &[u8]) -> Option<ModuleRejection> {
        let limits = ModuleLimits::default();
        let is_too_large = code.len() as u64 > limits.module_bytes_max;
        if is_too_large { self.engine.check(code, &limits).err() } else { None }
    }

    /// Prunes a compiled module, and prepares its constants. The inner error is a rule that the module breaks.
    fn finish(
        &self,
        file: &Path,
        profile: Profile,
        options: &BuildOptions,
    ) -> Result<Result<Vec<u8>, ModuleRejection>> {
        let compiled = super::sdk_paths::without_hash(read_module(file)?);
        let pruned = prune(&compiled);
        if let Err(why) = self.engine.check(&pruned, &limits_for(&pruned)) {
            return Ok(Err(why));
        }
        let code = prepare_constants(&pruned).map_err(|error| self.constants_failed(&error))?;
        // Only a module with constants has changed.
        if code != pruned
            && let Err(why) = self.engine.check(&code, &limits_for(&code))
        {
            return Ok(Err(why));
        }
        let link_map = fs::read(self.module.link_map(profile, options)).unwrap_or_default();
        let link_map = String::from_utf8_lossy(&link_map);
        super::generators::refuse_unseeded(&link_map, self.module.cargo_tree())?;
        // An older SDK lacks the export that keeps the module off nodes that would not restore its memory.
        Ok(Ok(require_isolation(code.into_owned())))
    }

    fn constants_failed(&self, error: &ConstantsError) -> CliError {
        let mut text = format!("{}: cannot build the constants: {error}", self.name().display());
        for function in readable_backtrace(&error.backtrace) {
            text += &format!("\n    {function}");
        }
        CliError::refused(Slug::BuildFailed, text)
            .hint("the items of `constants!` run now, without data, time or random numbers")
    }

    /// Returns the error for the rejected module in `file`.
    fn explain(&self, why: &ModuleRejection, file: &Path, options: &BuildOptions) -> CliError {
        let error = file_rejected(self.name(), why);
        if why.code != IMPORT_RULE {
            return error;
        }
        let rejected = Callers::of(&prune(&read_module(file).unwrap_or_default()));
        match self.outside_uses(options).and_then(|uses| uses.describe_imports(rejected.imports()))
        {
            Some(causes) => error.hint(causes),
            None => error,
        }
    }

    /// Warns of code that nodes admit, but that does not work there as it does in a test.
    fn warn(&self, code: &[u8], sources: &[PathBuf], options: &BuildOptions) {
        warn_if_outdated(code);
        for warning in self.module.sources.warnings(sources, self.module.workspace()) {
            eprintln!("{warning}");
        }
        if outside_world::may_read_clock(code) {
            eprintln!("{}", outside_world::clock_warning(self.outside_uses(options).as_ref()));
        }
    }

    /// Compiles the crate once more, to see which crate calls which. `None` if that fails.
    fn outside_uses(&self, options: &BuildOptions) -> Option<OutsideUses> {
        let file = self.compile(Profile::Plain, options, Shown::Errors).ok()?;
        let callers = Callers::of(&prune(&fs::read(file).ok()?));
        Some(OutsideUses::new(callers, self.module.sources.crates().to_vec()))
    }

    fn compile(&self, profile: Profile, options: &BuildOptions, shown: Shown) -> Result<PathBuf> {
        match self.run_cargo(profile, options, shown)? {
            CargoOutcome::Compiled(file) => Ok(file),
            CargoOutcome::MayLackSchema | CargoOutcome::Failed => Err(self.module.build_failed()),
        }
    }

    fn run_cargo(
        &self,
        profile: Profile,
        options: &BuildOptions,
        shown: Shown,
    ) -> Result<CargoOutcome> {
        let run = CargoRun { module: self.module, shown, stop: self.stop };
        let outcome = run.run(self.module.cargo(profile, options, self.is_colored));
        outcome.map_err(|error| CliError::host(format!("cannot run cargo: {error}")))
    }
}
