//! A client over a socket.

#[path = "../../../tests/src/async_client.rs"]
mod connection;

use std::collections::BTreeSet;

use neokv_resp::client::Value;
use neokv_resp::inline::split_args;
use tokio::net::TcpStream;

use self::connection::Connection;

/// One connection to a node of this machine.
pub(crate) struct Client(Connection<TcpStream>);

impl Client {
    pub async fn connect(port: u16) -> Client {
        Client(Connection::over(TcpStream::connect(("127.0.0.1", port)).await.unwrap()))
    }

    /// Sends commands in one go, a line each, and returns their replies.
    pub async fn pipeline(&mut self, lines: &[impl AsRef<str>]) -> Vec<Value> {
        for line in lines {
            self.0.queue(&line.as_ref().split(' ').collect::<Vec<_>>());
        }
        self.0.flush().await.unwrap();
        let mut replies = Vec::new();
        for _ in lines {
            replies.push(self.0.receive().await.unwrap());
        }
        replies
    }

    /// Sends a line, quoted as at the prompt of `redis-cli`, without waiting for its reply.
    pub async fn send(&mut self, line: &str) {
        self.0.queue(&split_args(line.as_bytes()).unwrap());
        self.0.flush().await.unwrap();
    }

    /// The next reply or message, on one line: `OK`, `[a 1 nil]`, and `>[…]` for a push.
    pub async fn receive(&mut self) -> String {
        outline(&self.0.receive().await.unwrap())
    }

    /// Skips what arrives, until the server closes the connection.
    pub async fn until_closed(&mut self) {
        while self.0.receive().await.is_ok() {}
    }

    /// [`Client::send`], then [`Client::receive`].
    pub async fn ask(&mut self, line: &str) -> String {
        self.send(line).await;
        self.receive().await
    }

    /// Like [`Client::ask`], for lines that are sent in one go.
    pub async fn ask_all(&mut self, lines: &[impl AsRef<str>]) -> Vec<String> {
        lines.iter().for_each(|it| self.0.queue(&split_args(it.as_ref().as_bytes()).unwrap()));
        self.0.flush().await.unwrap();
        let mut replies = Vec::new();
        for _ in lines {
            replies.push(self.receive().await);
        }
        replies
    }

    /// Asks and compares, line by line. An expectation that ends with `…` is a prefix.
    pub async fn check(&mut self, lines: &[(&str, &str)]) {
        for (line, expected) in lines {
            let reply = self.ask(line).await;
            match expected.strip_suffix('…') {
                Some(prefix) => assert!(reply.starts_with(prefix), "{line}: {reply}"),
                None => assert_eq!(reply, *expected, "{line}"),
            }
        }
    }

    pub async fn call(&mut self, line: &str) -> Value {
        self.pipeline(&[line]).await.remove(0)
    }

    /// A call whose reply is the text or the number, as text.
    pub async fn text(&mut self, line: &str) -> String {
        text(&self.call(line).await)
    }

    pub async fn keys(&mut self) -> BTreeSet<String> {
        texts(self.call("KEYS *").await)
    }

    /// One page of a scan: the next cursor and the keys.
    pub async fn scan(&mut self, cursor: &str, options: &str) -> (String, Vec<String>) {
        let reply = self.call(&format!("SCAN {cursor}{options}")).await;
        let Value::Array(parts) = reply else { panic!("{reply:?}") };
        let [next, Value::Array(page)] = parts.as_slice() else { panic!("{parts:?}") };
        (text(next), page.iter().map(text).collect())
    }
}

fn outline(reply: &Value) -> String {
    let all = |parts: &[Value]| parts.iter().map(outline).collect::<Vec<_>>().join(" ");
    match reply {
        Value::Array(parts) => format!("[{}]", all(parts)),
        Value::Push(parts) => format!(">[{}]", all(parts)),
        other => text(other),
    }
}

/// A text or a number.
pub(crate) fn text(reply: &Value) -> String {
    match reply {
        Value::Integer(number) => number.to_string(),
        other => other.as_text().unwrap_or("nil").to_owned(),
    }
}

/// The strings of an array.
pub(crate) fn texts(value: Value) -> BTreeSet<String> {
    let Value::Array(items) = value else { panic!("{value:?} is no array") };
    items.iter().map(|item| item.as_text().unwrap().to_owned()).collect()
}
