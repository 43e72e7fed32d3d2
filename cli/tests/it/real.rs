//! Real servers as processes, and the real program to ask them.

use std::process::Command;
use std::time::Duration;

use neoctl::playground::{Playground, until};
use neoctl::redis::{Connection, Credentials};
use serde_json::Value;

pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Real(pub Playground);

impl Real {
    pub fn alone(options: &[&str]) -> Real {
        let mut playground = Playground::temporary().unwrap();
        playground.start_alone(options).unwrap();
        Real(playground)
    }

    /// Stores 1, 2 and 3. The first Region is 4.
    pub fn cluster(regions: u16) -> Real {
        let mut playground = Playground::temporary().unwrap();
        playground.start_cluster(1, regions).unwrap();
        let real = Real(playground);
        // A replica that is still catching up is only a note, but it would show in other pages.
        let is_settled =
            |page: &str| page.contains("No problems found") && !page.contains("lagging");
        let settled = until("doctor", || Ok(is_settled(&real.run("doctor").1).then_some(())));
        assert!(settled.is_ok(), "the cluster never settles: {:?}", real.run("doctor"));
        // The meta servers hear of a leader only with its next heartbeat.
        let leaders = || real.run("slot map").1.matches("(leader)").count();
        until("leaders", || Ok((leaders() == usize::from(regions)).then_some(()))).unwrap();
        real
    }

    pub fn command(&self, line: &str) -> Command {
        let (target, mut command) = (self.0.target(), Command::new(env!("CARGO_BIN_EXE_neoctl")));
        match target.cluster.meta.first() {
            Some(meta) => command.env("NEOKV_META", meta),
            None => command.arg("--dir").arg(target.dir),
        };
        command.args(shlex::split(line).unwrap());
        command
    }

    /// Exit code, stdout and stderr.
    pub fn run(&self, line: &str) -> (i32, String, String) {
        let output = self.command(line).output().unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        (output.status.code().unwrap(), stdout, stderr)
    }

    #[track_caller]
    pub fn says(&self, line: &str, exit: i32, words: &str) {
        let (code, stdout, stderr) = self.run(line);
        assert!(
            code == exit && (stdout.contains(words) || stderr.contains(words)),
            "{line}: {code}\n{stdout}{stderr}"
        );
    }

    /// Asks until the page has these words.
    #[track_caller]
    pub fn until(&self, line: &str, words: &str) {
        let came = until(line, || Ok(self.run(line).1.contains(words).then_some(())));
        assert!(came.is_ok(), "{line} never says {words}: {:?}", self.run(line));
    }

    /// The answer, which has no problems.
    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        let (exit, stdout, stderr) = self.run(&format!("-o json {line}"));
        assert!(exit <= 1 && !stdout.is_empty(), "{line}: {exit}\n{stdout}{stderr}");
        serde_json::from_str::<Value>(&stdout).unwrap()["answer"].take()
    }

    /// What `redis-cli` prints that asks store 1.
    pub fn redis(&self, line: &str) -> String {
        let url = format!("redis://{}", self.0.address(1));
        let output =
            Command::new("redis-cli").args(["-c", "-u", &url]).args(line.split(' ')).output();
        String::from_utf8(output.unwrap().stdout).unwrap().trim_end().into()
    }

    pub fn connect(&self) -> Connection {
        Connection::open(&self.0.address(1), &Credentials::default(), TIMEOUT).unwrap()
    }
}

/// One field of each row, as text.
pub fn column(rows: &Value, pointer: &str) -> Vec<String> {
    let text = |field: &Value| field.as_str().map_or_else(|| field.to_string(), str::to_owned);
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| text(row.pointer(pointer).unwrap_or(&Value::Null)))
        .collect()
}
