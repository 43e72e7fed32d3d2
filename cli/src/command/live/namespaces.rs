//! `namespace list`, `put` and `remove`: parts of the keyspace that do not see each other.
//!
//! A token never leaves this process: the meta servers and the stores get its SHA-256 sum.

use neokv_encoding::eviction::Policy;
use neokv_encoding::key::UserKey;
use neokv_encoding::meta::proto;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::tools::{StoredBytes, ToolRequest};
use neokv_inspect::key_list::{KeySearch, Step, search_parts};
use neokv_meta::api::PutNamespace;
use neokv_meta::api::change_request::Change;
use neokv_meta::decide::namespaces::DATABASE_IDS;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::missing;
use crate::args;
use crate::environment::Environment;
use crate::error::CliError;
use crate::input::check_variable;
use crate::model::ClusterModel;
use crate::output::Answer;
use crate::output::amount::Size;
use crate::output::columns::Columns;
use crate::output::json::Number;
use crate::output::table::{Overflow, Page};
use crate::target::{About, Target};

/// The environment variable that a token may be given by.
const TOKEN: &str = "NEOKV_TOKEN";

/// The name of namespace 0, unless it was given another.
const DEFAULT_NAME: &str = "default";

/// A namespace in JSON.
#[derive(Clone, Debug, Serialize)]
struct NamespaceView {
    id: u32,
    name: String,
    /// 0 is no limit.
    commands_per_second: Number,
    /// Requests and replies together; 0 is no limit.
    bytes_per_second: Number,
    /// The limit on `stored_bytes`; 0 is no limit.
    maxmemory: Number,
    maxmemory_policy: String,
    /// Bytes of its keys and values; null unless a store has told them.
    stored_bytes: Option<Number>,
}

impl NamespaceView {
    fn new(id: u32, namespace: &proto::Namespace) -> NamespaceView {
        NamespaceView {
            id,
            name: namespace.name.clone(),
            commands_per_second: Number(namespace.commands_per_second),
            bytes_per_second: Number(namespace.bytes_per_second),
            maxmemory: Number(namespace.maxmemory),
            maxmemory_policy: match namespace.maxmemory_policy.as_str() {
                "" => Policy::NoEviction.name().to_owned(),
                policy => policy.to_owned(),
            },
            stored_bytes: None,
        }
    }
}

/// All namespaces.
#[derive(Debug, Serialize)]
pub(super) struct Namespaces {
    namespaces: Vec<NamespaceView>,
    /// Namespace 0, if it has no record among those and a store has told its bytes.
    default: Option<NamespaceView>,
    /// Whether the stored bytes lack keys that await their count, or a store is unreachable.
    is_estimate: bool,
}

impl Namespaces {
    /// The namespaces as the meta servers have recorded them.
    pub(super) fn new(known: &ClusterModel) -> Namespaces {
        let views = known.namespaces.iter().map(|(id, it)| NamespaceView::new(*id, it));
        Namespaces { namespaces: views.collect(), default: None, is_estimate: false }
    }

    /// The same with the stored bytes that a store reports, if the cluster is live.
    pub(super) fn measured(known: &ClusterModel, target: &Target) -> Namespaces {
        let mut list = Namespaces::new(known);
        let Some(stored) = stored_bytes(known, target) else { return list };
        // The default namespace needs no record, and its limit is a setting of the stores.
        if !known.namespaces.contains_key(&0) {
            let record = proto::Namespace { name: DEFAULT_NAME.into(), ..Default::default() };
            list.default = Some(NamespaceView::new(0, &record));
        }
        for view in list.default.iter_mut().chain(&mut list.namespaces) {
            let own = stored.namespaces.iter().find(|it| it.namespace == view.id);
            let bytes = own.map_or(0, |it| it.measured);
            view.stored_bytes = Some(Number(bytes));
            if let Some(default) = own.filter(|_| view.id == 0) {
                view.maxmemory = Number(default.maxmemory);
                view.maxmemory_policy.clone_from(&default.maxmemory_policy);
            }
        }
        Namespaces { is_estimate: !stored.is_complete, ..list }
    }
}

/// Asks one store after the other, because each knows the bytes of the whole cluster.
fn stored_bytes(known: &ClusterModel, target: &Target) -> Option<StoredBytes> {
    if !target.asks_cluster().ok()? {
        return None;
    }
    known.present_stores().filter(|store| !store.is_silent()).find_map(|store| {
        let session = target.on_store(Some(store.id)).session(About::Store).ok()??;
        session.call(ToolRequest::ReportStoredBytes(())).ok()
    })
}

impl Answer for Namespaces {
    const SCHEMA: &'static str = "cluster-namespace-list";
    const ROWS: Option<&'static str> = Some("namespaces");

    fn page(&self, page: &mut Page) {
        if self.namespaces.is_empty() {
            page.text("No namespaces are defined; all clients share one keyspace.");
        }
        let rows = Vec::from_iter(self.default.iter().chain(&self.namespaces).cloned());
        if !rows.is_empty() {
            table(&rows, page);
        }
        if self.is_estimate {
            page.dim("Stored bytes are incomplete: keys await counting, or a store is down.");
        }
    }

    fn is_negative(&self) -> bool {
        self.namespaces.is_empty()
    }
}

fn table(namespaces: &[NamespaceView], page: &mut Page) {
    let limit = |number: Number| (number.0 != 0).then_some(number);
    let table = Columns::of(namespaces)
        .column(">namespace", |it| it.id)
        .optional(">commands/s", |it| limit(it.commands_per_second))
        .optional(">bytes/s", |it| limit(it.bytes_per_second))
        .optional(">stored", |it| it.stored_bytes.map(|bytes| Size(bytes.0)))
        .optional(">maxmemory", |it| limit(it.maxmemory).map(|bytes| Size(bytes.0)))
        .column("policy", |it| &it.maxmemory_policy)
        .column("name", |it| &it.name);
    page.table(&table.table(Overflow::Cut));
}

/// What became of one namespace.
#[derive(Debug, Serialize)]
pub(super) struct Changed {
    namespace: NamespaceView,
    /// made, changed or removed.
    change: &'static str,
    /// Whether its token is another one now.
    has_new_token: bool,
}

/// The name and the limits after `namespace put`. What is omitted stays as it is.
pub(super) fn wanted(
    known: &ClusterModel,
    put: &args::PutNamespace,
) -> Result<proto::Namespace, CliError> {
    let old = known.namespaces.get(&put.id);
    let name = put.name.clone().or_else(|| Some(old?.name.clone()));
    let name = name.or_else(|| (put.id == 0).then(|| DEFAULT_NAME.into())).ok_or_else(|| {
        let why = format!("namespace {} does not exist, and a new one requires a name", put.id);
        CliError::usage("the name is missing", why, "add --name NAME, or see neoctl namespace list")
    })?;
    let commands_per_second = put.commands_per_second.or(old.map(|it| it.commands_per_second));
    let bytes_per_second = put.bytes_per_second.or(old.map(|it| it.bytes_per_second));
    let maxmemory = put.maxmemory.or(old.map(|it| it.maxmemory));
    let policy = put.maxmemory_policy.as_deref().map(str::to_ascii_lowercase);
    let policy = policy.or(old.map(|it| it.maxmemory_policy.clone()));
    Ok(proto::Namespace {
        name,
        // The meta servers keep the token if none is sent.
        token_sha256: Default::default(),
        commands_per_second: commands_per_second.unwrap_or(0),
        bytes_per_second: bytes_per_second.unwrap_or(0),
        maxmemory: maxmemory.unwrap_or(0),
        // The default is stored as no policy, which every format level accepts.
        maxmemory_policy: policy.filter(|it| it != Policy::NoEviction.name()).unwrap_or_default(),
    })
}

/// What to ask of the meta servers for `namespace put`, and the answer if they do it.
pub(super) fn put(
    known: &ClusterModel,
    asked: &args::PutNamespace,
    mut namespace: proto::Namespace,
    environment: &mut Environment<'_>,
) -> Result<(Change, Changed), CliError> {
    let id = asked.id;
    let exists = known.namespaces.contains_key(&id);
    // Namespace 0 may get a quota, and stay open to clients without a token.
    let needs_token = asked.replaces_token() || (!exists && id != 0);
    if needs_token {
        namespace.token_sha256 = Sha256::digest(token(asked, environment)?).to_vec().into();
    } else if (environment.variable)(TOKEN).is_some_and(|token| !token.is_empty()) {
        environment.note(&format!("{TOKEN} is ignored; add --new-token to set that token"));
    }
    let changed = Changed {
        namespace: NamespaceView::new(id, &namespace),
        change: if exists { "changed" } else { "made" },
        has_new_token: needs_token,
    };
    Ok((Change::PutNamespace(PutNamespace { id, namespace: Some(namespace) }), changed))
}

/// The token: from `--token-file`, else from the environment, else from standard input.
fn token(
    asked: &args::PutNamespace,
    environment: &mut Environment<'_>,
) -> Result<String, CliError> {
    let given = (environment.variable)(TOKEN).filter(|token| !token.is_empty());
    let token = match (&asked.token_file, given) {
        (Some(file), _) => file.read("--token-file")?,
        (None, Some(given)) => {
            let token = given.into_string().map_err(|_| {
                let what = format!("invalid {TOKEN}");
                CliError::usage(what, "the token is not valid UTF-8", "use a UTF-8 token")
            })?;
            check_variable(TOKEN, &token, "--token-file")?;
            token
        }
        (None, None) => {
            let line = environment.secret("Namespace token").map_err(CliError::Input)?;
            line.trim_start_matches('\u{feff}').to_owned()
        }
    };
    if token.is_empty() {
        return Err(CliError::Usage {
            what: "the token is empty".into(),
            why: "a new namespace and --new-token require a token".into(),
            hint: format!("use --token-file, set {TOKEN}, or pass the token on standard input"),
        });
    }
    if neokv_options::has_outer_whitespace(&token) {
        environment.note("the token starts or ends with whitespace, which clients must send too");
    }
    Ok(token)
}

/// The answer if a namespace is removed.
pub(super) fn removed(known: &ClusterModel, id: u32) -> Result<Changed, CliError> {
    let (found, ids) = (known.namespaces.get(&id), known.namespaces.keys().map(|id| (*id).into()));
    let found = found.ok_or_else(|| missing("namespace", id, ids, "neoctl namespace list"))?;
    Ok(Changed {
        namespace: NamespaceView::new(id, found),
        change: "removed",
        has_new_token: false,
    })
}

/// Refuses to remove a namespace whose keys would then appear in a database of another one.
pub(super) fn check_removable(target: &Target, id: u32, now_ms: u64) -> Result<(), CliError> {
    if !DATABASE_IDS.contains(&id) {
        return Ok(());
    }
    let (keyspace, mut search) = (target.keyspace(SlotRange::ALL, now_ms)?, KeySearch::first(1));
    search.namespace = Some(id);
    let found =
        keyspace.read(|parts| search_parts(parts, &search, &mut |_: &UserKey| Step::Take))?;
    if found.keys.is_empty() && found.problems.is_empty() && keyspace.header.problems().is_empty() {
        return Ok(());
    }
    let (database, owner) = (id / DATABASE_IDS.start, id % DATABASE_IDS.start);
    Err(CliError::NotAllowed {
        what: "the namespace has keys, or some Regions could not be checked",
        why: format!("its keys would appear in database {database} of namespace {owner}"),
        hint: "stop its clients, send FLUSHALL with its token to every store, and retry",
    })
}

impl Answer for Changed {
    const SCHEMA: &'static str = "cluster-namespace-change";

    fn page(&self, page: &mut Page) {
        let NamespaceView { id, name, .. } = &self.namespace;
        let change = if self.change == "made" { "created" } else { self.change };
        page.text(&format!("Namespace {id} ({name:?}) was {change}."));
        if self.change == "removed" {
            page.text("Its keys are kept; only namespace put --reuse-keys makes them accessible.");
            return;
        }
        if self.has_new_token {
            page.text("The token is set. Only its SHA-256 hash is stored.");
        }
        page.blank();
        table(std::slice::from_ref(&self.namespace), page);
    }
}
