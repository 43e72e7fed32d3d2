//! Time and memory of `neoctl backup`, `restore`, `export` and `import` at two sizes, beside
//! `redis-cli --pipe` with the same data.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::columns::{self, Column, column, number};
use super::procfs::peak_bytes_of;
use super::scaled;
use crate::process::{Server, built_binary};

/// Keys of the two data sets.
const SIZES: [u32; 2] = [1_000_000, 10_000_000];

/// What is measured, in order.
const STEPS: [&str; 6] =
    ["redis-cli --pipe", "backup create", "backup verify", "restore", "export", "import"];

/// How often a tool's memory is read.
const LOOK: Duration = Duration::from_millis(5);

/// One run of a tool.
#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    peak_bytes: u64,
}

struct Row {
    step: &'static str,
    small: Cost,
    large: Cost,
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 16, |row| row.step.into()),
    column("seconds", "few", 7, |row| number(Some(row.small.seconds), 2)),
    column("seconds", "many", 7, |row| number(Some(row.large.seconds), 2)),
    column("seconds", "ratio", 5, |row| number(Some(row.large.seconds / row.small.seconds), 1)),
    column("MiB (target: 256)", "peak", 17, |row| {
        (row.small.peak_bytes.max(row.large.peak_bytes) >> 20).to_string()
    }),
];

/// Runs every step once at each size, and prints a line for each step.
pub fn measure(neokv: &[&str], scale: f64, mut print: impl FnMut(&str)) -> io::Result<()> {
    let [few, many] = SIZES.map(|keys| scaled(keys, scale));
    let (small, large) = (steps(neokv, few)?, steps(neokv, many)?);
    print(&format!("{few} keys against {many}\n{}", columns::header(COLUMNS)));
    for ((step, small), large) in STEPS.into_iter().zip(small).zip(large) {
        print(&columns::line(COLUMNS, &Row { step, small, large }));
    }
    let [small, large] = [small, large].map(|[pipe, .., import]| pipe.seconds / import.seconds);
    print(&format!("speed of import to that of the pipe: {small:.2} and {large:.2} (target: 1)"));
    Ok(())
}

fn steps(neokv: &[&str], keys: u32) -> io::Result<[Cost; 6]> {
    let folder = tempfile::tempdir()?;
    let [commands, location, restored, rdb] =
        ["commands", "backups", "restored", "dump.rdb"].map(|name| folder.path().join(name));
    write_commands(&commands, keys)?;
    let neoctl = |dir: &Path, words: &str, path: &Path| {
        let mut command = Command::new(built_binary("neoctl")?);
        run(command.arg("--dir").arg(dir).args(words.split(' ')).arg(path))
    };
    let source = Server::neokv(neokv)?;
    let port = source.port().to_string();
    let pipe =
        run(Command::new("redis-cli").args(["-p", &port, "--pipe"]).stdin(File::open(commands)?))?;
    let create = neoctl(source.data(), "backup create --rate-limit 0", &location)?;
    let verify = neoctl(source.data(), "backup verify", &location)?;
    let restore = neoctl(&restored, "restore -w", &location)?;
    drop(source);
    // From the restored store, so that the count at the end covers every step.
    let source = Server::neokv_in(&restored, neokv)?;
    let export = neoctl(source.data(), "export", &rdb)?;
    drop(source);
    let target = Server::neokv(neokv)?;
    let import = neoctl(target.data(), "import -w", &rdb)?;
    match target.connect()?.words("DBSIZE")? {
        Value::Integer(found) if found == i64::from(keys) => {
            Ok([pipe, create, verify, restore, export, import])
        }
        other => Err(io::Error::other(format!("{other:?} keys of {keys} arrived"))),
    }
}

/// Strings of 64 random letters, and one key in ten a hash of five fields.
fn write_commands(path: &Path, keys: u32) -> io::Result<()> {
    let (mut out, mut random) = (BufWriter::new(File::create(path)?), fastrand::Rng::with_seed(1));
    let mut letters = |count| (0..count).map(|_| random.alphanumeric()).collect::<String>();
    for number in 0..keys {
        let key = format!("key:{number}");
        let words: Vec<String> = if number % 10 == 0 {
            let fields = (0..5).flat_map(|field| [format!("field{field}"), letters(12)]);
            ["HSET".into(), key].into_iter().chain(fields).collect()
        } else {
            vec!["SET".into(), key, letters(64)]
        };
        write!(out, "*{}\r\n", words.len())?;
        words.iter().try_for_each(|word| write!(out, "${}\r\n{word}\r\n", word.len()))?;
    }
    out.flush()
}

fn run(command: &mut Command) -> io::Result<Cost> {
    let (began, mut peak_bytes) = (Instant::now(), 0);
    let mut child = command.stdout(Stdio::null()).spawn()?;
    loop {
        // A process that has just ended has no memory to read.
        peak_bytes = peak_bytes_of(child.id()).unwrap_or(peak_bytes);
        match child.try_wait()? {
            None => std::thread::sleep(LOOK),
            Some(status) if status.success() => {
                return Ok(Cost { seconds: began.elapsed().as_secs_f64(), peak_bytes });
            }
            Some(status) => return Err(io::Error::other(format!("{command:?}: {status}"))),
        }
    }
}
