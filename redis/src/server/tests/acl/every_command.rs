//! No command in the table lets a user read, write or subscribe beyond its rules.
//!
//! Calls are built from each command's grammar, not from the key specifications that the checks
//! rely on. What counts is what the client receives and what becomes of the data.

use neokv_resp::client::encode_command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::super::setups::standalone;
use super::run;
use crate::command::declare::argument::{Argument, ArgumentKind};
use crate::command::declare::{CommandGroup, Flag};
use crate::command::{Command, Handler, table};
use crate::testing::client::Client;

/// The name of the key and the channel that are protected, and what they hold.
const SECRET: &str = "secret";
const CONTENT: &str = "TOPSECRET";

/// Every command but those that would end the test, or let the user change its own rules.
const COMMANDS: &str = "+@all -acl|setuser -shutdown -client|pause -client|reply -client|kill";

/// A word of a call, before it is known which key it names.
#[derive(Clone, Copy, PartialEq)]
enum Word {
    Fixed(&'static str),
    Key,
    Text,
}

type Call = Vec<String>;

/// The shortest form of these arguments, and then each with one more option or alternative.
fn forms(arguments: &[Argument]) -> Vec<Vec<Word>> {
    let choices: Vec<_> = arguments.iter().map(forms_of).collect();
    let with = |changed: usize, form: &Vec<Word>| -> Vec<Word> {
        let all = choices.iter().enumerate();
        all.flat_map(|(at, it)| if at == changed { form } else { &it[0] }).copied().collect()
    };
    let mut forms = vec![with(usize::MAX, &Vec::new())];
    for (at, choice) in choices.iter().enumerate() {
        forms.extend(choice.iter().skip(1).map(|form| with(at, form)));
    }
    forms
}

fn forms_of(argument: &Argument) -> Vec<Vec<Word>> {
    let values = match argument.kind {
        ArgumentKind::Key => vec![vec![Word::Key]],
        ArgumentKind::String => vec![vec![Word::Text]],
        ArgumentKind::Pattern => vec![vec![Word::Fixed("secret*")]],
        ArgumentKind::Integer | ArgumentKind::UnixTime => vec![vec![Word::Fixed("1")]],
        ArgumentKind::Double => vec![vec![Word::Fixed("0.001")]],
        ArgumentKind::PureToken => vec![Vec::new()],
        ArgumentKind::OneOf => argument.members.iter().flat_map(forms_of).collect(),
        ArgumentKind::Block => forms(argument.members),
    };
    let token = Vec::from_iter(Some(argument.token).filter(|it| !it.is_empty()).map(Word::Fixed));
    let given = values.into_iter().map(|value| [token.clone(), value].concat());
    argument.optional.then(Vec::new).into_iter().chain(given).collect()
}

/// The calls of a command, each with whether it names the secret as a key. The secret takes each
/// place of a key in turn, and then all places of other text.
fn calls(command: &Command) -> Vec<(Call, bool)> {
    let mut calls = Vec::new();
    for form in forms(command.arguments) {
        let keys = form.iter().enumerate().filter(|(_, word)| **word == Word::Key);
        for secret in keys.map(|(at, _)| Some(at)).chain([None]) {
            let words = form.iter().enumerate().map(|(at, word)| match word {
                Word::Fixed(word) => *word,
                Word::Key if secret == Some(at) => SECRET,
                Word::Key => "own",
                Word::Text if secret.is_none() => SECRET,
                Word::Text => "1",
            });
            let mut call: Call = command.name.split('|').chain(words).map(str::to_owned).collect();
            // A script has no keys unless it says so.
            call.resize(call.len().max(command.arity.unsigned_abs() as usize), "1".into());
            calls.push((call, secret.is_some()));
        }
    }
    calls
}

/// A call on its own, in a transaction and in a script.
fn every_way(call: &Call) -> Vec<Call> {
    let words = |line: &[&str]| line.iter().map(|word| (*word).to_owned()).collect::<Call>();
    let script = words(&["EVAL", "return redis.pcall(unpack(ARGV))", "0"]);
    vec![
        call.clone(),
        words(&["MULTI"]),
        call.clone(),
        words(&["EXEC"]),
        [script, call.clone()].concat(),
    ]
}

struct Server {
    port: u16,
    root: Client,
}

impl Server {
    /// Creates keys of the command's type, with an element, field, entry and group called `1`.
    async fn fill(&mut self, command: &Command) {
        let template: &[&str] = match command.group {
            _ if command.group_name() == "json" => &[r#"JSON.SET K $ {"1":["V"]}"#],
            _ if command.group_name() == "bf" => &["BF.ADD K V"],
            CommandGroup::String | CommandGroup::Bitmap => &["SET K V"],
            CommandGroup::Hash => &["HSET K 1 V V 1"],
            CommandGroup::Set => &["SADD K 1 V"],
            CommandGroup::SortedSet | CommandGroup::Geo => &["ZADD K 0 1 0.001 V"],
            CommandGroup::HyperLogLog => &["PFADD K V"],
            CommandGroup::Stream => &["XADD K 1 1 V", "XADD K 2 1 V", "XGROUP CREATE K 1 0"],
            _ => &["RPUSH K 1 V"],
        };
        let mut lines = vec!["FLUSHALL".to_owned(), format!("SET {SECRET}1 {CONTENT}")];
        for names in [format!(" {SECRET}|{CONTENT}"), " own|2".to_owned()] {
            let (key, value) = names.split_once('|').unwrap();
            let lines_of = template.iter().map(|it| it.replace(" K", key));
            lines.extend(lines_of.map(|it| {
                it.replace(" V", &format!(" {value}")).replace("\"V", &format!("\"{value}"))
            }));
        }
        assert!(self.root.pipeline(&lines).await.iter().all(|reply| !reply.is_error()));
    }

    /// Everything about the secret keys.
    async fn state(&mut self) -> String {
        let lines = ["DUMP secret", "PEXPIRETIME secret", "GET secret1"];
        format!("{:?}", self.root.pipeline(&lines).await)
    }

    /// All that a user receives for these calls. If it `listens`, the secret is published and
    /// written after the first reply.
    async fn transcript(&mut self, user: &str, calls: &[Call], listens: bool) -> String {
        // The reply to HELLO ends with three modules.
        const MODULE_END: &str = "args\r\n*0\r\n";
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let (mut sent, mut received) = (bytes::BytesMut::new(), Vec::new());
        encode_command(&["HELLO", "3", "AUTH", user, "any"], &mut sent);
        calls.iter().for_each(|call| encode_command(call, &mut sent));
        let replies = |received: &[u8]| {
            let text = String::from_utf8_lossy(received);
            text.splitn(4, MODULE_END).nth(3).unwrap_or_default().to_owned()
        };
        if listens {
            stream.write_all(&sent.split()).await.unwrap();
            while replies(&received).is_empty() {
                assert_ne!(stream.read_buf(&mut received).await.unwrap(), 0, "{calls:?}");
            }
            let lines = ["PUBLISH secret", "SPUBLISH secret", "SET secret1"];
            self.root.pipeline(&lines.map(|line| format!("{line} {CONTENT}"))).await;
        }
        encode_command(&["QUIT"], &mut sent);
        // The call may have been QUIT already.
        let _closed = stream.write_all(&sent).await;
        let _closed = stream.read_to_end(&mut received).await;
        replies(&received)
    }

    /// Tries a command as users that lack one right or another.
    async fn check(&mut self, command: &Command) {
        let (calls, listens) = (calls(command), matches!(command.handler, Handler::Session(_)));
        self.fill(command).await;
        let before = self.state().await;
        for (call, names_secret) in &calls {
            let ways = if listens { vec![call.clone()] } else { every_way(call) };
            let seen = self.transcript("outsider", &ways, listens).await;
            assert!(!seen.contains(CONTENT) && !seen.contains("\ninvalidate"), "{call:?}: {seen}");
            assert!(!names_secret || seen.starts_with("-NOPERM"), "{call:?}: {seen}");
            self.transcript("reader", &ways, false).await;
        }
        let (call, _) = calls.last().unwrap();
        let seen = self.transcript("nobody", std::slice::from_ref(call), false).await;
        assert!(seen.contains("NOPERM") || command.has(Flag::NoAuth), "{call:?}: {seen}");
        assert_eq!(self.state().await, before, "{} has written", command.name);
        for (call, _) in &calls {
            let seen = self.transcript("writer", std::slice::from_ref(call), false).await;
            assert!(!seen.contains(CONTENT), "{call:?}: {seen}");
            if command.has(Flag::Write) && !seen.starts_with('-') {
                self.fill(command).await;
            }
        }
    }

    /// Whether a command reveals the secret, and whether it changes it, to a user who may.
    async fn effects(&mut self, command: &Command) -> [bool; 2] {
        self.fill(command).await;
        let (before, listens) =
            (self.state().await, matches!(command.handler, Handler::Session(_)));
        let calls: Vec<Call> = calls(command).into_iter().map(|(call, _)| call).collect();
        let seen = self.transcript("insider", &calls, listens).await;
        [seen.contains(CONTENT), self.state().await != before]
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_reads_writes_or_subscribes_without_permission() {
    let (node, port, _dir) = standalone(1, &["--sync", "no"]).await;
    let mut server = Server { port, root: Client::connect(port).await };
    for (name, rules) in [
        ("nobody", "~* &* -@all"),
        ("outsider", "~own &own"),
        ("reader", "%R~*"),
        ("writer", "%W~*"),
        ("insider", "~* &*"),
    ] {
        run(&mut server.root, &[&format!("ACL SETUSER {name} on nopass {COMMANDS} {rules}")]).await;
    }
    run(&mut server.root, &["CONFIG SET slowlog-log-slower-than 0"]).await;
    let mut subscriber = Client::connect(port).await;
    subscriber.check(&[("SUBSCRIBE secret", "[subscribe…"), ("SSUBSCRIBE secret", "[ssub…")]).await;
    for command in table::all().filter(|it| !matches!(it.handler, Handler::Container)) {
        server.check(command).await;
    }
    server.root.ask("PUBLISH secret end").await;
    while let message = subscriber.receive().await
        && message != "[message secret end]"
    {
        assert!(message.contains(CONTENT), "a user has published {message}");
    }
    // The calls are no nonsense: with permission they do what the checks above look for.
    for (names, expected) in [
        (
            "get dump hgetall lrange sinter xrange sort_ro subscribe psubscribe monitor",
            [true, false],
        ),
        ("set del pexpire hdel lpush sunionstore xgroup|destroy flushall", [false, true]),
        ("slowlog|get json.get json.resp", [true, false]),
        ("json.arrpop getdel spop bzmpop xclaim", [true, true]),
    ] {
        for name in names.split(' ') {
            let command = table::lookup(name.as_bytes()).unwrap();
            assert_eq!(server.effects(command).await, expected, "{name}");
        }
    }
    node.stop().await;
}
