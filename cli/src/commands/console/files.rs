//! The static files of the console's web page, which are embedded in the binary. `server.rs` serves them.

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../console/", $name)))),*]
    };
}

/// Names in `cli/console/`, and their contents.
const FILES: &[(&str, &str)] = embed![
    "index.html",
    "icon.svg",
    "style.css",
    "actions.js",
    "api.js",
    "call-error.js",
    "chart.js",
    "cluster.js",
    "commands.js",
    "correction.js",
    "elements.js",
    "form.js",
    "format.js",
    "intention.js",
    "json-text.js",
    "main.js",
    "menu.js",
    "metrics.js",
    "module-log.js",
    "objections.js",
    "pager.js",
    "pages/call.js",
    "pages/clients.js",
    "pages/data.js",
    "pages/data-edit.js",
    "pages/data-filter.js",
    "pages/data-history.js",
    "pages/data-row.js",
    "pages/data-rows.js",
    "pages/dry-run.js",
    "pages/module-progress.js",
    "pages/functions.js",
    "pages/jobs.js",
    "pages/limits.js",
    "pages/logs.js",
    "pages/module-verdict.js",
    "pages/modules.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/sessions.js",
    "pages/timers.js",
    "pauses.js",
    "recorder.js",
    "schema.js",
    "settings.js",
    "stored.js",
    "update.js",
    "values.js",
    "verdict.js",
];

pub(super) struct StaticFile {
    pub(super) content_type: &'static str,
    pub(super) content: &'static str,
}

/// Returns the file for the path of a request.
pub(super) fn find(path: &str) -> Option<StaticFile> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    let &(_, content) = FILES.iter().find(|(embedded_name, _)| *embedded_name == name)?;
    let (_, extension) = name.rsplit_once('.')?;
    let content_type = match extension {
        "html" => "text/html",
        "svg" => "image/svg+xml",
        "css" => "text/css",
        _ => "text/javascript",
    };
    Some(StaticFile { content_type, content })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_imported_script_is_served() {
        let mut imports = 0;
        for (name, content) in FILES {
            // Comments import only types, which the browser does not load.
            let code = content.lines().filter(|line| !line.starts_with("/**"));
            for (_, path) in code.filter_map(|line| line.split_once("} from \"")) {
                let path = path.trim_end_matches("\";");
                let directory = name.rfind('/').map_or("", |end| &name[..=end]);
                // Resolve the import as a browser would. `pages/` is the only subdirectory, so `..` leads to the root.
                let path = match path.strip_prefix("./") {
                    Some(sibling) => format!("/{directory}{sibling}"),
                    None => path.trim_start_matches("..").to_owned(),
                };
                assert!(find(&path).is_some(), "{name} imports {path}");
                imports += 1;
            }
        }
        // Shows that the search above finds imports at all.
        assert!(imports > FILES.len());
    }
}
