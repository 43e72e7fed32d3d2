//! The lesson on a transaction across Regions: two logs, and one entry that decides.

use neokv_inspect::raft::{self, LogQuery};

use super::class::{Class, Result};
use super::cluster::{settled, start_cluster};
use crate::command::raft::entry;
use crate::playground::{Playground, until};

pub(super) fn transaction(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "Each Region has its own log, and nothing orders the entries of two logs. Still, a \
                command that writes to two Regions must do all or nothing. These stores run with \
                --proxy --cluster-mode no, so they accept such commands.";
    playground.common_options = vec!["--proxy".into(), "--cluster-mode=no".into()];
    start_cluster(class, playground, 2, text)?;
    class.page("meta settings --merge off --write")?;
    let store = settled(class, 3)?.1;
    class.neoctl("slot of a b {t}a {t}b")?;

    let question = "How many log entries does MSET {t}a 1 {t}b 2 take?";
    let entries = class.predict(question, &[1, 2, 5])?;
    class.redis("MSET {t}a 1 {t}b 2")?;
    let logged = await_commands(class, store, "MSET")?;
    class.typed(&format!("(the commands in the logs of store {store})"), &logged.join("\n"))?;
    let why = "The hash tag puts both keys into one slot, and so into one Region. An entry is \
               applied as a whole, so nothing more is needed.";
    class.reveal(entries, logged.len(), why)?;

    let question = "a and b are in different Regions. How many entries does MSET a 10 b 20 take?";
    let entries = class.predict(question, &[1, 2, 5])?;
    class.neoctl("trace --write MSET a 10 b 20")?;
    let steps = await_commands(class, store, "TXNFORGET")?.len().saturating_sub(logged.len());
    let why = "Two entries lock the keys. Then one entry decides: once TXNCOMMIT is in a log, the \
               transaction has happened, and the client gets its reply. The other Region learns \
               that afterwards. If the coordinating store dies, whoever meets a lock asks the \
               transaction's record, and finishes the work or undoes it.";
    class.reveal(entries, steps, why)
}

/// The commands in a store's logs, once one of them has this name.
fn await_commands(class: &Class<'_>, store: u64, name: &str) -> Result<Vec<String>> {
    until("the last entry is logged", || {
        let source = class.store(store)?;
        let mut lines = Vec::new();
        for region in &source.regions {
            let region = Some(region.id);
            let query = LogQuery { region, from: None, to: None, limit: usize::MAX };
            let log = raft::log(&source, &query)?.entries;
            lines.extend(log.iter().flat_map(entry::commands).map(entry::line));
        }
        // The stores log work of their own too.
        lines.retain(|line| line.starts_with("MSET") || line.starts_with("TXN"));
        Ok(lines.iter().any(|line| line.starts_with(name)).then_some(lines))
    })
}
