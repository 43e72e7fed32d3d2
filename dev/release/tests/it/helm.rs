//! The Helm chart renders, and its pods form a cluster.
//!
//! Tests have no Kubernetes. Each pod's command lines run here as a kubelet would run them: with
//! the pod's variables and volumes, its own address, and its name in `/etc/hosts`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command};

use neokv_tests::cluster::sandbox;
use serde_json::{Value, json};

use crate::installation::{run, sources};
use crate::machine::{Machine, create_network, until};
use crate::services::{isolate, shell};

const EVERYTHING: &str = "authSecret=auth,tls.secret=tls,clientTlsSecret=tls,\
                          zones.a=1,zones.b=1,zones.c=1,serviceAccount.create=true,\
                          backup.claim=saved,backup.keep=1,backup.keepDays=0,\
                          backup.extraArgs={--max-pause=2s}";

/// The Secrets that [`EVERYTHING`] names.
const SECRETS: &str = "mkdir -p /run/logs /run/secrets/auth /run/secrets/tls; cd /run/secrets/tls
    echo between-servers >../auth/cluster-secret; echo for-clients >../auth/password
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -config /dev/null'
    $new -subj /CN=ca -keyout ca.key -out ca.crt -addext basicConstraints=critical,CA:TRUE
    $new -subj /CN=neokv -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
        -addext subjectAltName=DNS:neokv
    chmod 440 ../*/*";

fn helm(words: &[&str], values: &str) -> Command {
    let home = std::env::home_dir().unwrap();
    let mut helm = Command::new(home.join(".cache/neokv/helm/bin/helm"));
    helm.args(words).arg(sources().join("conf/helm/neokv")).args(["--set", values]);
    helm
}

fn render(values: &str) -> Vec<Value> {
    let text = run(&mut helm(&["template", "--namespace=shop", "db"], values));
    text.split("\n---\n").map(|object| yaml_serde::from_str(object).unwrap()).collect()
}

fn of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    objects.iter().filter(|object| object["kind"] == kind).collect()
}

fn named<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    of_kind(objects, kind).into_iter().find(|it| it["metadata"]["name"] == name).unwrap()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

/// The StatefulSets whose pods have all these labels.
fn selected<'a>(objects: &'a [Value], labels: &Value) -> Vec<&'a str> {
    let sets = of_kind(objects, "StatefulSet").into_iter().filter(|set| {
        let own = &set["spec"]["template"]["metadata"]["labels"];
        labels.as_object().unwrap().iter().all(|(name, value)| own[name] == *value)
    });
    sets.map(|set| text(&set["metadata"]["name"])).collect()
}

#[test]
fn with_helm_the_chart_passes_lint_and_refuses_unsafe_values() {
    for (values, stores) in [
        ("authSecret=auth,store.count=5", &["db-store"][..]),
        (EVERYTHING, &["db-store-a", "db-store-b", "db-store-c"]),
    ] {
        run(&mut helm(&["lint", "--strict"], values));
        let objects = render(values);
        let budgets = of_kind(&objects, "PodDisruptionBudget").into_iter();
        let covered = budgets.map(|it| selected(&objects, &it["spec"]["selector"]["matchLabels"]));
        assert_eq!(covered.collect::<Vec<_>>(), [&["db-meta"][..], stores]);
        let services = of_kind(&objects, "Service").into_iter();
        let served = services.map(|it| selected(&objects, &it["spec"]["selector"]));
        assert_eq!(served.collect::<Vec<_>>(), [&["db-meta"][..], stores, stores]);
        for set in of_kind(&objects, "StatefulSet") {
            let (name, spec) = (text(&set["metadata"]["name"]), &set["spec"]);
            let pod = &spec["template"]["spec"];
            assert_eq!(selected(&objects, &spec["selector"]["matchLabels"]), [name]);
            assert_eq!(spec["podManagementPolicy"], "Parallel");
            assert_eq!(pod["containers"][0]["image"], concat!("neokv:", env!("CARGO_PKG_VERSION")));
            if let Some(zone) = name.strip_prefix("db-store-") {
                assert_eq!(pod["nodeSelector"], json!({"topology.kubernetes.io/zone": zone}));
            } else {
                assert_eq!(spec["replicas"], if name == "db-meta" { 3 } else { 5 });
            }
        }
    }
    for (values, words) in [
        ("replicas=3", "set authSecret"),
        ("authSecret=a,store.count=2", "2 stores cannot hold 3 replicas"),
        ("authSecret=a,zones.a=1,zones.b=1", "2 stores cannot hold 3 replicas"),
        ("authSecret=a,zones.a/1=3", "a/1"),
        ("authSecret=a,zones.A_1=3,zones.a-1=3", "would both get"),
        ("authSecret=a,podLabels.neokv/zone=a", "selects its pods"),
        ("authSecret=a,store.cuont=3", "cuont"),
        ("authSecret=a,meta.extraArgs={--bootstrap}", "a lost volume"),
        ("authSecret=a,backup.s3=/tmp/lost", "/tmp/lost"),
        ("authSecret=a,backup.s3=s3://b,backup.claim=c", "not both"),
        ("authSecret=a,backup.follow=true", "needs backup.s3"),
    ] {
        let output = helm(&["template"], values).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(words), "{values}: {said}");
    }
}

fn backup_pod(objects: &[Value]) -> &Value {
    &of_kind(objects, "CronJob")[0]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
}

#[test]
fn with_helm_accounts_and_variables_reach_only_their_pods() {
    let plain = json!(render("authSecret=a")).to_string();
    assert!(!plain.contains("CronJob") && !plain.contains("serviceAccountName"));
    let objects = render(
        "authSecret=a,serviceAccount.create=true,serviceAccount.annotations.role=reader,\
         store.extraEnv[0].name=COLOUR,store.extraEnv[0].value=blue,backup.s3=s3://b/p,\
         backup.prune=false,backup.serviceAccountName=own,backup.extraEnvFrom[0].secretRef.name=s3",
    );
    let account = json!({"name": "db", "namespace": "shop", "annotations": {"role": "reader"}});
    assert_eq!(of_kind(&objects, "ServiceAccount")[0]["metadata"], account);
    let (sets, job) = (of_kind(&objects, "StatefulSet"), backup_pod(&objects));
    let pods = sets.iter().map(|set| &set["spec"]["template"]["spec"]).chain([job]).map(|pod| {
        let main = &pod["containers"][0];
        let has_colour = list(&main["env"]).any(|it| it["value"] == "blue");
        let secret = main["envFrom"][0]["secretRef"]["name"].as_str();
        (text(&pod["serviceAccountName"]), has_colour, secret)
    });
    let expected = [("db", false, None), ("db", true, None), ("own", false, Some("s3"))];
    assert_eq!(pods.collect::<Vec<_>>(), expected);
    assert_eq!(job["containers"][0]["args"][0], "s3://b/p");
    assert!(!json!(of_kind(&objects, "CronJob")).to_string().contains("prune"));
}

#[test]
fn with_helm_changes_are_archived_where_the_backups_are() {
    let values = "authSecret=a,backup.claim=saved,backup.serviceAccountName=own";
    assert!(of_kind(&render(values), "Deployment").is_empty());
    let objects = render(&format!("{values},backup.follow=true,backup.followArgs={{-v}}"));
    let pod = &named(&objects, "Deployment", "db-archive")["spec"]["template"]["spec"];
    let job = backup_pod(&objects);
    assert_eq!(pod["containers"][0]["args"], json!([job["containers"][0]["args"][0], "-v"]));
    assert_eq!((&pod["volumes"], text(&pod["serviceAccountName"])), (&job["volumes"], "own"));
}

struct Pod {
    // First, so that the processes are killed before they are waited for.
    machine: Machine,
    containers: Containers,
    spec: Value,
    variables: BTreeMap<String, String>,
}

struct Containers(Child);

impl Drop for Containers {
    fn drop(&mut self) {
        let _ended = self.0.wait();
    }
}

impl Pod {
    /// Starts the pod of this name at 10.0.0.`number`, on the volume that it had before.
    fn start(objects: &[Value], name: &str, number: usize) -> Pod {
        let set = &named(objects, "StatefulSet", name.rsplit_once('-').unwrap().0)["spec"];
        let (spec, service) = (set["template"]["spec"].clone(), text(&set["serviceName"]));
        assert_eq!(named(objects, "Service", service)["spec"]["publishNotReadyAddresses"], true);
        let host = format!(" {name}.{service}.shop.svc.cluster.local\n");
        let hosts = fs::read_to_string("/etc/hosts").unwrap();
        let others: String =
            hosts.split_inclusive('\n').filter(|it| !it.ends_with(&host)).collect();
        fs::write("/etc/hosts.new", format!("{others}10.0.0.{number}{host}")).unwrap();
        fs::rename("/etc/hosts.new", "/etc/hosts").unwrap();
        assert_eq!(set["volumeClaimTemplates"][0]["metadata"]["name"], "data");
        Pod::of_spec(objects, spec, name, number)
    }

    /// Runs the pod of the CronJob to its end, and returns its log.
    fn back_up(objects: &[Value], number: usize) -> String {
        let mut pod = Pod::of_spec(objects, backup_pod(objects).clone(), "db-backup", number);
        let status = pod.containers.0.wait().unwrap();
        let log = fs::read_to_string("/run/logs/db-backup").unwrap();
        assert!(status.success(), "{log}");
        log
    }

    fn of_spec(objects: &[Value], spec: Value, name: &str, number: usize) -> Pod {
        let (machine, main) = (Machine::start(number), &spec["containers"][0]);
        // The build may be below /tmp.
        for mount in list(&main["volumeMounts"]).filter(|it| it["mountPath"] != "/tmp") {
            let (volume, path) = (&mount["name"], text(&mount["mountPath"]));
            let source = match list(&spec["volumes"]).find(|it| it["name"] == *volume) {
                Some(it) if it["secret"].is_object() => {
                    format!("/run/secrets/{}", text(&it["secret"]["secretName"]))
                }
                Some(it) if it["persistentVolumeClaim"].is_object() => {
                    format!("/run/volumes/{}", text(&it["persistentVolumeClaim"]["claimName"]))
                }
                Some(it) => {
                    write_files(named(objects, "ConfigMap", text(&it["configMap"]["name"])))
                }
                None => {
                    assert_eq!(volume, "data");
                    format!("/run/volumes/{name}")
                }
            };
            machine.run(&format!("mkdir -p {source} {path}; mount --bind {source} {path}"));
        }
        machine.run("for dir in / /etc /var/lib; do mount -o remount,bind,ro $dir; done");

        let variable = |it: &Value| {
            let is_name = it["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name";
            (text(&it["name"]).to_owned(), if is_name { name } else { text(&it["value"]) }.into())
        };
        let variables: BTreeMap<String, String> = list(&main["env"]).map(variable).collect();
        let containers = list(&spec["initContainers"]).chain([main]);
        let script: String = containers.map(|it| command_line(it, &variables) + "\n").collect();
        let log = File::create(format!("/run/logs/{name}")).unwrap();
        let mut command = machine.command(&script);
        command.envs(&variables).stdout(log.try_clone().unwrap()).stderr(log);
        Pod { containers: Containers(command.spawn().unwrap()), machine, spec, variables }
    }

    /// As `kubectl exec`.
    fn exec(&self, script: &str) -> Command {
        let mut command = self.machine.command(script);
        command.envs(&self.variables);
        command
    }

    /// Waits until a probe gets this status.
    fn probe(&self, probe: &str, status: &str) {
        let main = &self.spec["containers"][0];
        let get = &main[probe]["httpGet"];
        let port = list(&main["ports"]).find(|port| port["name"] == get["port"]).unwrap();
        let url = format!("localhost:{}{}", port["containerPort"], text(&get["path"]));
        until(&mut self.exec(&format!("curl -so /dev/null -w '%{{http_code}}' {url}")), status);
    }
}

/// Writes the scripts of a ConfigMap, unless an earlier pod has, and returns their directory.
fn write_files(map: &Value) -> String {
    let dir = format!("/run/maps/{}", text(&map["metadata"]["name"]));
    fs::create_dir_all(&dir).unwrap();
    for (name, content) in map["data"].as_object().unwrap() {
        if let Ok(mut file) = File::create_new(format!("{dir}/{name}")) {
            file.write_all(text(content).as_bytes()).unwrap();
        }
    }
    shell(&format!("chmod 555 {dir}/*"));
    dir
}

/// A container's command for a shell, with each `$(VARIABLE)` expanded.
fn command_line(container: &Value, variables: &BTreeMap<String, String>) -> String {
    let words = list(&container["command"]).chain(list(&container["args"])).map(|word| {
        let expand = |word: String, (name, value): (&String, &String)| {
            word.replace(&format!("$({name})"), value)
        };
        variables.iter().fold(text(word).to_owned(), expand)
    });
    shlex::try_join(words.collect::<Vec<_>>().iter().map(String::as_str)).unwrap()
}

#[test]
fn with_helm_the_pods_form_a_cluster_and_a_lost_meta_volume_waits() {
    if !sandbox::test("helm::with_helm_the_pods_form_a_cluster_and_a_lost_meta_volume_waits") {
        return;
    }
    let objects = render(EVERYTHING);
    shell(SECRETS);
    isolate("");
    create_network();
    let start = |name: &str, number| Pod::start(&objects, &format!("db-{name}"), number);
    let [meta_0, meta_1, meta_2] = [0, 1, 2].map(|it| start(&format!("meta-{it}"), it + 1));
    let [store_a, store_b, store_c] =
        [("a", 4), ("b", 5), ("c", 6)].map(|(zone, at)| start(&format!("store-{zone}-0"), at));
    let waits = |pod: &Pod| until(&mut pod.exec("cat /run/logs/$POD_NAME"), "the volume is empty");

    // Before the bootstrap, Kubernetes must neither kill a store nor send it clients.
    store_a.probe("livenessProbe", "200");
    store_a.probe("readinessProbe", "503");
    for pod in [&meta_0, &meta_1, &meta_2] {
        waits(pod);
        run(&mut pod.exec("/etc/neokv/bin/meta bootstrap"));
    }
    for pod in [&meta_0, &meta_1, &meta_2, &store_a, &store_b, &store_c] {
        pod.probe("readinessProbe", "200");
        pod.probe("livenessProbe", "200");
    }
    until(&mut meta_0.exec("! /etc/neokv/bin/meta bootstrap 2>&1"), "holds a meta server already");
    until(&mut meta_0.exec("neoctl meta settings"), "zone");
    until(&mut store_a.exec("neoctl store list"), "zone=c");
    let redis = |pod: &Pod, line: &str, expected| {
        let client = "redis-cli -c --tls --cacert /etc/neokv/tls/ca.crt -h $POD_NAME.$POD_DOMAIN";
        until(&mut pod.exec(&format!("{client} -p 16379 {line}")), expected);
    };
    redis(&store_a, "GET greeting", "NOAUTH");
    redis(&store_a, "-a for-clients SET greeting hello", "OK");
    assert!(Pod::back_up(&objects, 7).contains("Created backup 1-"));
    assert!(Pod::back_up(&objects, 8).contains("Deleted backup 1-"));

    // Pods come back at other addresses, and one of them without its volume.
    drop((meta_1, meta_2, store_b));
    shell("rm -r /run/volumes/db-meta-2");
    let [meta_1, meta_2, store_b] =
        [("meta-1", 12), ("meta-2", 13), ("store-b-0", 15)].map(|(name, at)| start(name, at));
    meta_1.probe("readinessProbe", "200");
    waits(&meta_2);
    run(&mut meta_2.exec("test ! -e /var/lib/neokv/data"));
    until(&mut meta_2.exec("! /etc/neokv/bin/meta replace 3 1,2,3 2>&1"), "3 is the lost ID");
    // A restart of the container after a refused order, which has left only its IDs.
    let restart = "echo 1,2,9 >/var/lib/neokv/ids; ! /etc/neokv/bin/meta run 2>&1";
    until(&mut meta_2.exec(restart), "delete the pod");
    until(&mut meta_2.exec("neoctl store list"), "zone=b");
    run(&mut meta_2.exec("/etc/neokv/bin/meta replace 3 1,2,4"));
    until(&mut meta_0.exec("neoctl status"), "Healthy");
    until(&mut meta_0.exec("neoctl doctor"), "");

    // Now no quorum does without the pods that have moved. The replacement keeps its ID.
    drop((meta_0, meta_2, store_c));
    let meta_2 = start("meta-2", 23);
    until(&mut meta_2.exec("neoctl meta tso"), "");
    redis(&store_b, "-a for-clients APPEND greeting ''", "5");
    redis(&store_a, "-a for-clients GET greeting", "hello");
}
