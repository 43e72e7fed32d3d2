//! Runs a lab's seeds and tests in order, and explains the first failure.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::compile::{Build, Compiled};
use crate::error::{Context, Result};
use crate::exercise::UNWRITTEN;
use crate::mistakes;
use crate::table::{Check, Lab, Step};

/// The time after which a test counts as hung. The simulator has a limit of its own.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The output after which a test counts as looping.
const MAX_OUTPUT_BYTES: u64 = 8 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Lines shown from each end of a long output.
const SHOWN_LINES: usize = 20;

/// Characters shown of a line.
const SHOWN_COLUMNS: usize = 300;

/// How far a lab has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grade {
    DoesNotCompile,
    SeedFails,
    TestFails,
    Passed,
}

/// Runs these steps on the sources in `build`, with a planted mistake or without, and prints the
/// outcome of each.
pub fn grade(lab: &Lab, steps: &[Step<'_>], build: &Build, mistake: Option<&str>) -> Result<Grade> {
    let total = steps.len();
    let mut programs = BTreeMap::new();
    for (passed, step) in steps.iter().enumerate() {
        let tests = match step {
            Step::Seed(_) => None,
            Step::Test(check) => Some(check.test()?.0),
        };
        let compiled = programs.entry(tests).or_insert_with(|| compile(lab, build, tests));
        let program = match compiled.clone()? {
            Ok(program) => program,
            Err(errors) => {
                println!("\n{errors}The code does not compile.");
                return Ok(Grade::DoesNotCompile);
            }
        };
        let grade = match *step {
            Step::Seed(seed) if !passes_seed(&program, seed, mistake)? => Grade::SeedFails,
            Step::Test(it) if !passes_test(&program, it, lab, build, mistake)? => Grade::TestFails,
            _ => continue,
        };
        println!("\n{passed} of {total} checks passed. {} has hints.", lab.page());
        return Ok(grade);
    }
    println!("\nAll {total} checks passed. {} ends with questions to think about.", lab.page());
    Ok(Grade::Passed)
}

/// Compiles a test program, or without one the simulator.
fn compile(lab: &Lab, build: &Build, tests: Option<&str>) -> Result<Compiled> {
    let Some(program) = tests else {
        println!("  compiling the simulator");
        return build.simulator();
    };
    println!("  compiling the tests of {} ({program})", lab.tests_in);
    build.tests(&lab.tests_in, program)
}

fn passes_test(
    program: &Path,
    check: &Check,
    lab: &Lab,
    build: &Build,
    mistake: Option<&str>,
) -> Result<bool> {
    let (_, test) = check.test()?;
    let Some(output) = failure(program, test, lab, build, mistake)? else {
        println!("  ok      {test}");
        return Ok(true);
    };
    println!("  FAILED  {test}\n");
    explain(lab, &check.1, &output, &build.log());
    Ok(false)
}

fn passes_seed(simulator: &Path, seed: u64, mistake: Option<&str>) -> Result<bool> {
    let mut command = Command::new(simulator);
    command.envs(mistake.map(|what| (mistakes::VARIABLE, what)));
    let output = command.arg(format!("--seed={seed}")).args(["--plain", "--json"]).output();
    let output = output.failed_to("run", simulator.display())?;
    let outcome = serde_json::from_slice::<serde_json::Value>(&output.stdout);
    let said = String::from_utf8_lossy(&output.stderr);
    let outcome = outcome.map_err(|_| format!("the simulator failed: {}", said.trim()))?;
    let field = |name| outcome.get(name).and_then(serde_json::Value::as_str);
    let Some(violation) = field("violation") else {
        println!("  ok      seed {seed}");
        return Ok(true);
    };
    println!("  FAILED  seed {seed}: {}\n", field("scenario").unwrap_or_default());
    println!("The cluster breaks one of its guarantees:\n\n{}", excerpt(violation));
    println!("To see what led to it: make simulate ARGS='--seed {seed} --trace'");
    Ok(false)
}

/// Runs one test. Returns its output if it fails.
fn failure(
    program: &Path,
    test: &str,
    lab: &Lab,
    build: &Build,
    mistake: Option<&str>,
) -> Result<Option<String>> {
    let (log, directory) = (build.log(), build.source(&lab.tests_in));
    let run = || -> std::io::Result<_> {
        // A test that is killed leaves its directories behind.
        let (temporary, file) = (tempfile::tempdir()?, File::create(&log)?);
        let mut command = Command::new(program);
        command.args(["--exact", test, "--nocapture", "--quiet"]).current_dir(&directory);
        command.env("CARGO_MANIFEST_DIR", &directory).env("TMPDIR", temporary.path());
        command.env("PROPTEST_RNG_SEED", "1").env_remove("UPDATE_GOLDENFILES");
        command.envs(mistake.map(|what| (mistakes::VARIABLE, what)));
        let mut child =
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        let start = Instant::now();
        loop {
            let (status, mut bytes) = (child.try_wait()?, Vec::new());
            let is_full = File::open(&log)?.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)? as u64
                == MAX_OUTPUT_BYTES;
            let output = String::from_utf8_lossy(&bytes).into_owned();
            let why = match status {
                Some(status) if status.code().is_some() => return Ok((status.success(), output)),
                Some(status) => format!("The test ended with {status}."),
                // After a panic on a server's thread, the test would wait for its own timeout.
                None if unwritten(&output).is_some() => String::new(),
                None if is_full => "The test was stopped: it prints without end.".to_owned(),
                None if start.elapsed() > TEST_TIMEOUT => {
                    format!("The test was stopped: it has not ended within {TEST_TIMEOUT:?}.")
                }
                None => {
                    std::thread::sleep(POLL_INTERVAL);
                    continue;
                }
            };
            child.kill()?;
            child.wait()?;
            return Ok((false, format!("{output}\n{why}\n")));
        }
    };
    let (passed, output) = run().failed_to("run", program.display())?;
    if passed && !output.contains("test result: ok. 1 passed") {
        return Err(format!("the test {test} did not run: it is missing, renamed or ignored"));
    }
    Ok((!passed).then_some(output))
}

/// The name of the first function that was called and is not written yet.
fn unwritten(output: &str) -> Option<&str> {
    Some(output.split_once(UNWRITTEN)?.1.split_once('\n')?.0)
}

fn explain(lab: &Lab, meaning: &str, output: &str, log: &Path) {
    let name = unwritten(output);
    if let Some(task) = lab.tasks.iter().find(|task| Some(task.function.as_str()) == name) {
        return println!("This test needs `{}` in {}. Write it next.", task.function, task.file);
    }
    // What the test harness adds says nothing new.
    let said = output.split("\nfailures:\n").next().unwrap_or_default();
    println!("{}\n\n{}", meaning.trim(), excerpt(said));
    println!("The whole output is in {}", log.display());
}

/// The start and the end of an output, indented.
fn excerpt(output: &str) -> String {
    let is_noise = |line: &str| {
        line.trim().is_empty() || line == "running 1 test" || line.starts_with("note: run with")
    };
    let lines: Vec<&str> = output.lines().filter(|line| !is_noise(line)).collect();
    let skipped = SHOWN_LINES..lines.len().saturating_sub(SHOWN_LINES);
    let show = |(at, line): (usize, &&str)| match at {
        _ if !skipped.contains(&at) => format!("    {line:.SHOWN_COLUMNS$}\n"),
        SHOWN_LINES => format!("    [{} more lines]\n", skipped.len()),
        _ => String::new(),
    };
    lines.iter().enumerate().map(show).collect()
}
