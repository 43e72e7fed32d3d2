//! The pages, embedded in the program.

/// Pairs each name with the content of that file of `cli/web`.
macro_rules! embed {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_bytes!(concat!("../../web/", $name)))),*]
    };
}

const FILES: &[(&str, &[u8])] = embed![
    "api.js",
    "bytes.js",
    "changes.js",
    "charts.js",
    "cluster.js",
    "command.js",
    "console.css",
    "dom.js",
    "health.js",
    "icon.svg",
    "index.html",
    "keys.js",
    "live.js",
    "main.js",
    "operations.js",
    "playground.js",
    "raft.js",
    "replay.js",
    "sample.json.gz",
    "sequence.js",
    "simulated.js",
    "slots.js",
    "trace.js",
    "vendor/uPlot.esm.js",
    "vendor/uPlot.min.css",
];

/// The content type and the content at the path of a URL.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static [u8])> {
    let wanted = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    let (name, content) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "gz" => "application/gzip",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some((content_type, content))
}
