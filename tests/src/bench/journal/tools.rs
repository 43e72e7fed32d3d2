//! The commands of `neoctl` that follow or replay the journal, on a standalone server.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, io};

use neokv_encoding::journal::{Id, Position};
use neokv_resp::client::Value;

use super::{ENABLED, PIPELINE, Print, first_id, requests, send_sets};
use crate::bench::Size;
use crate::bench::applications::join;
use crate::bench::figures::verdict;
use crate::bench::procfs::peak_bytes;
use crate::bench::redis_benchmark::KEY_SPACE;
use crate::migration::Tool;
use crate::process::{Server, built_binary};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a tool may work on a backlog.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// Four intervals between segments.
const WRITING: Duration = Duration::from_secs(20);

/// SETs of the smaller backlog. They fill more than two segments.
const BACKLOG: u32 = 400_000;

/// Both backlogs overwrite the same keys, so that only the journal differs.
const BACKLOG_KEYS: u32 = 50_000;

/// A server's caches grow up to their share of this, whatever is read.
const MEMORY: &str = "--memory=256mb";

/// The growth of a peak that still counts as none.
const MAX_GROWTH: f64 = 1.5;

const PEAKS: [&str; 5] = [
    "backup follow",
    "the server under backup follow",
    "export --follow",
    "the server under export --follow",
    "restore --to",
];

/// The greatest age of a write that is not archived, under as many SETs as the server takes.
pub fn archive_lag(neokv: &[&str], size: Size, print: Print<'_>) -> io::Result<()> {
    let (server, folder) = (Server::neokv(&[&[ENABLED], neokv].concat())?, tempfile::tempdir()?);
    let mut follower = begin_archive(&server, folder.path())?;
    let (began_ms, mut lag_ms, mut rate) = (now_ms(), 0, 0.0);
    let mut look = || {
        let end = archived(folder.path())?;
        lag_ms = lag_ms.max(now_ms().saturating_sub(end.ms().max(began_ms)));
        io::Result::Ok(end)
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let (began, count, mut sent) = (Instant::now(), requests(200_000, size), 0.0);
            while began.elapsed() < WRITING.mul_f64(size.scale) {
                send_sets(&server, PIPELINE, count, KEY_SPACE)?;
                sent += f64::from(count);
            }
            rate = sent / began.elapsed().as_secs_f64();
            Ok(())
        });
        watch(&mut follower, |_| look().map(|_| writer.is_finished()))?;
        join(vec![writer])
    })?;
    let last = mark(&server, "last")?;
    watch(&mut follower, |_| Ok(look()? >= last))?;
    print(&format!(
        "greatest lag of backup follow: {:.1} s ({rate:.0} SETs per second; target: 10 at most) {}",
        lag_ms as f64 / 1e3,
        verdict(lag_ms <= 10_000)
    ));
    Ok(())
}

/// Peak resident memory under a backlog, and under one ten times as large.
pub fn memory(neokv: &[&str], size: Size, print: Print<'_>) -> io::Result<()> {
    let few = requests(BACKLOG, size);
    let many = few.saturating_mul(10);
    let (small, large) = (peaks(neokv, few)?, peaks(neokv, many)?);
    for ((name, small), large) in PEAKS.iter().zip(small).zip(large) {
        let ratio = large as f64 / small as f64;
        print(&format!(
            "peak memory of {name}, {many} changes to {few}: {ratio:.2} ({} and {} MiB; target: \
             {MAX_GROWTH} at most) {}",
            large >> 20,
            small >> 20,
            verdict(ratio <= MAX_GROWTH)
        ));
    }
    Ok(())
}

fn peaks(neokv: &[&str], backlog: u32) -> io::Result<[u64; 5]> {
    let mut source = Server::neokv(&[&[ENABLED, MEMORY], neokv].concat())?;
    let (target, folder) = (Server::redis(&[])?, tempfile::tempdir()?);
    let [location, restored] = ["archive", "restored"].map(|name| folder.path().join(name));
    let url = format!("redis://127.0.0.1:{}", target.port());
    let export = |source: &Server| neoctl(source.data(), "export --follow -w --to", &url);

    drop(begin_archive(&source, &location)?);
    let mut exporter = export(&source)?;
    // The second key comes by the journal, so the exporter has a position to resume from.
    for key in ["copied", "followed"] {
        mark(&source, key)?;
        watch(&mut exporter, |_| has(&target, key))?;
    }
    drop(exporter);
    send_sets(&source, PIPELINE, backlog, BACKLOG_KEYS)?;
    let last = mark(&source, "last")?;

    // A restart resets the peak, which the writes would dominate.
    source.terminate().and_then(|_| source.restart())?;
    let is_archived = |_| Ok(archived(&location)? >= last);
    let follower = watch(&mut neoctl(source.data(), "backup follow", &location)?, is_archived)?;
    let archiving = peak_bytes(&source)?;
    source.terminate().and_then(|_| source.restart())?;
    let exporter = watch(&mut export(&source)?, |_| has(&target, "last"))?;
    let exporting = peak_bytes(&source)?;
    let restore = watch(&mut neoctl(&restored, "restore -w --to latest", &location)?, Ok)?;
    if bases(&location)? != 1 || !has(&Server::neokv_in(&restored, neokv)?, "last")? {
        return Err(io::Error::other("the restore has not replayed the backlog"));
    }
    Ok([follower, archiving, exporter, exporting, restore])
}

fn neoctl(dir: &Path, words: &str, last: impl AsRef<OsStr>) -> io::Result<Tool> {
    let mut command = Command::new(built_binary("neoctl")?);
    Tool::start(command.arg("--dir").arg(dir).args(words.split(' ')).arg(last))
}

/// Starts `backup follow`, and waits for its base backup.
fn begin_archive(server: &Server, location: &Path) -> io::Result<Tool> {
    first_id(&mut server.connect()?, "$")?;
    let mut follower = neoctl(server.data(), "backup follow", location)?;
    watch(&mut follower, |_| Ok(bases(location)? > 0))?;
    Ok(follower)
}

/// Waits for a condition, which is told whether the tool has exited. Returns its peak memory.
fn watch(tool: &mut Tool, mut is_done: impl FnMut(bool) -> io::Result<bool>) -> io::Result<u64> {
    let began = Instant::now();
    loop {
        let has_exited = tool.has_succeeded()?;
        if is_done(has_exited)? {
            return Ok(tool.peak_rss());
        } else if has_exited || began.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!("neoctl has not caught up:\n{}", tool.output())));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Writes a key on an idle server, and returns its place in the feed.
fn mark(server: &Server, key: &str) -> io::Result<Position> {
    let mut connection = server.connect()?;
    let before = first_id(&mut connection, "$")?;
    connection.call(&["SET", key, "1"])?;
    Ok(first_id(&mut connection, &before.to_string())?.position)
}

fn has(server: &Server, key: &str) -> io::Result<bool> {
    Ok(server.connect()?.call(&["EXISTS", key])? == Value::Integer(1))
}

/// The end of the newest segment, which is the last part of its name.
fn archived(location: &Path) -> io::Result<Position> {
    let end = |name: &String| Some(name.rsplit_once('_')?.1.parse::<Id>().ok()?.position);
    Ok(names(&location.join("journal"))?.iter().filter_map(end).max().unwrap_or_default())
}

/// The number of backups. A file that is being uploaded has a `#` in its name.
fn bases(location: &Path) -> io::Result<usize> {
    Ok(names(&location.join("manifests"))?.iter().filter(|name| !name.contains('#')).count())
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    if !folder.exists() {
        return Ok(Vec::new());
    }
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect()
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX)
}
