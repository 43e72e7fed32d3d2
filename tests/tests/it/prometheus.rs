//! A real Prometheus with the shipped configuration, and its HTTP API.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use neokv_tests::cluster::PATIENCE;
use neokv_tests::process::Server;
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::support::socket;

/// A file of the repository.
pub fn shipped(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

pub struct Prometheus {
    server: Server,
    _configuration: TempDir,
    /// The alerts that [`Prometheus::fires`] has seen.
    pub fired: BTreeSet<String>,
}

impl Prometheus {
    /// Changes only the waits, and the sample's targets to these addresses.
    pub fn start(targets: &[(String, String)]) -> Prometheus {
        let mut configuration = shipped("conf/monitoring/prometheus.yml")
            .replace("scrape_interval: 15s", "scrape_interval: 2s")
            .replace("evaluation_interval: 15s", "evaluation_interval: 500ms");
        for (sample, address) in targets {
            assert!(configuration.contains(sample), "{sample}");
            configuration = configuration.replace(sample, address);
        }
        let shorten = |line: &str| match line.split_once(" for: ") {
            Some((indent, _)) => format!("{indent} for: 1s\n"),
            None => format!("{line}\n"),
        };
        let rules: String =
            shipped("conf/monitoring/neokv-alerts.yml").lines().map(shorten).collect();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("prometheus.yml");
        std::fs::write(&file, configuration).unwrap();
        std::fs::write(file.with_file_name("neokv-alerts.yml"), rules).unwrap();
        let server = Server::prometheus(&file).unwrap();
        Prometheus { server, _configuration: folder, fired: BTreeSet::new() }
    }

    /// The data of an answer; null while Prometheus starts.
    fn get(&self, path: &str) -> Json {
        let (mut stream, mut page) = (socket(self.server.port()), String::new());
        // HTTP/1.0 has no chunks.
        stream.write_all(format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        stream.read_to_string(&mut page).unwrap();
        if page.starts_with("HTTP/1.0 503") {
            return Json::Null;
        }
        assert!(page.starts_with("HTTP/1.0 200"), "{page}");
        let (_, body) = page.split_once("\r\n\r\n").unwrap();
        serde_json::from_str::<Json>(body).unwrap()["data"].take()
    }

    /// The series of an instant query.
    fn query(&self, query: &str) -> Vec<Json> {
        let escaped: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.get(&format!("query?query={escaped}"));
        data["result"].as_array().cloned().unwrap_or_default()
    }

    fn wait(&self, query: &str, is_so: impl Fn(&[Json]) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let found = self.query(query);
            if is_so(&found) {
                return;
            }
            assert!(Instant::now() < deadline, "{query}: {found:?}\n{:?}", self.query("ALERTS"));
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until a query returns numbers.
    pub fn has_data(&self, query: &str) {
        self.wait(query, |all| !all.is_empty() && all.iter().all(|it| it["value"][1] != "NaN"));
    }

    /// Waits until an alert fires for exactly these instances, or clusters if it names no instance.
    pub fn fires(&mut self, alert: &str, on: &[&str]) {
        self.fires_among(alert, "", on);
    }

    /// Waits until an alert fires for any instance.
    pub fn fires_somewhere(&mut self, alert: &str) {
        self.has_data(&format!("ALERTS{{alertname='{alert}',alertstate='firing'}}"));
        self.fired.insert(alert.into());
    }

    /// As [`Prometheus::fires`], among the alerts with these labels.
    pub fn fires_among(&mut self, alert: &str, labels: &str, on: &[&str]) {
        let expected: BTreeSet<&str> = on.iter().copied().collect();
        self.wait(
            &format!("ALERTS{{alertname='{alert}',alertstate='firing',{labels}}}"),
            |found| {
                let labels = found.iter().map(|series| &series["metric"]);
                let places =
                    labels.filter_map(|it| it["instance"].as_str().or(it["cluster"].as_str()));
                places.collect::<BTreeSet<_>>() == expected
            },
        );
        self.fired.insert(alert.into());
    }

    /// Waits for five seconds in which so many targets were up and no alert was even pending. A
    /// loaded machine may delay that, while a rule that fires on a healthy cluster prevents it.
    pub fn is_quiet(&self, targets: usize) {
        self.has_data(&format!(
            "count(min_over_time(up[5s]) == 1) == {targets} \
             and on () count_over_time(neokv:backup_timestamp_seconds[5s]) >= 5 \
             and on () neokv_cluster_regions and on () absent_over_time(ALERTS[5s])"
        ));
    }

    /// The alerting rules, none of which has failed.
    pub fn rules(&self) -> Vec<Json> {
        let rules = self.get("rules")["groups"][0]["rules"].as_array().unwrap().clone();
        rules.iter().for_each(|rule| assert_eq!(rule["health"], "ok", "{rule}"));
        rules.into_iter().filter(|rule| rule["type"] == "alerting").collect()
    }
}
