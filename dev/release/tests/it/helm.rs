//! The Helm chart renders what its values say. `make test-deploy` runs it under Kubernetes.

use std::process::Command;

use serde_json::{Value, json};

use crate::installation::{run, sources};

const EVERYTHING: &str = "authSecret=auth,tls.secret=tls,clientTlsSecret=tls,\
                          zones.a=1,zones.b=1,zones.c=1,serviceAccount.create=true,\
                          backup.claim=saved,backup.keep=1,backup.keepDays=0,\
                          backup.extraArgs={--max-pause=2s}";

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
