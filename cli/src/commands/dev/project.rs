//! The sources of a module that `quorate dev --watch` builds, in either language.

use quorate_engine::Engine;

use super::build::Build;
use super::rust_project::RustProject;
use super::sources::Sources;
use super::typescript_project::TypeScriptProject;
use crate::error::Result;
use crate::module_crate::CrateArgs;
use crate::options::GlobalArgs;
use crate::typescript;

pub(super) enum Project {
    Rust(RustProject),
    TypeScript(Box<TypeScriptProject>),
}

impl Project {
    /// Finds out the language of a project. `engine` checks each build as a node would.
    pub(super) fn open(module: CrateArgs, engine: Engine, options: &GlobalArgs) -> Result<Self> {
        if typescript::is_project(&module) {
            Ok(Self::TypeScript(Box::new(TypeScriptProject::new(module.dir, engine))))
        } else {
            Ok(Self::Rust(RustProject::new(module, engine, options.is_colored())?))
        }
    }

    /// Returns the files whose change needs a build. A build may find more of them.
    pub(super) fn sources(&self) -> Sources {
        match self {
            Self::Rust(project) => project.sources(),
            Self::TypeScript(project) => project.sources(),
        }
    }

    /// Builds the module as quickly as possible, and prints the compiler's messages. Dropping the future stops the
    /// build.
    pub(super) async fn build(&mut self) -> Result<Build> {
        match self {
            Self::Rust(project) => project.build().await,
            Self::TypeScript(project) => project.build().await,
        }
    }
}
