//! Clients of our own, where `redis-benchmark` does not do: their values do not compress, and
//! they look at the replies.

use std::io;

use neokv_resp::client::Value;

use super::generator::{self, Connection, Due, End, Generator, Pace};
use crate::process::Server;

/// A load of many clients.
#[derive(Clone, Copy)]
pub struct Crowd<'a> {
    /// Connections.
    pub clients: u32,
    /// How many commands a client sends at once.
    pub pipeline: u32,
    /// Commands of all clients together.
    pub requests: u32,
    /// Seed of their choices.
    pub seed: u64,
    /// Queues the command of this number, of all clients' together.
    pub command: &'a dyn Fn(u32, &mut fastrand::Rng, &mut Connection),
    /// Whether a reply is a right one.
    pub is_right: fn(&Value) -> bool,
}

struct Client {
    connection: Connection,
    random: fastrand::Rng,
}

impl Crowd<'_> {
    /// Runs the load, and returns the commands per second. A reply that is not right is an error.
    pub fn run(&self, server: &Server) -> io::Result<f64> {
        generator::block_on(async {
            let mut clients = Vec::new();
            for id in 0..u64::from(self.clients) {
                let connection = generator::connect(server.port()).await?;
                let random = fastrand::Rng::with_seed(self.seed ^ (id << 32));
                clients.push(Client { connection, random });
            }
            let end = End::Requests(self.requests.into());
            let generator = Generator::new(Pace::Pipeline(self.pipeline), end);
            let exchange =
                async |client: &mut Client, due: &[Due]| self.exchange(client, due).await;
            let length = generator.run(&mut clients, exchange).await?;
            Ok(f64::from(self.requests) / length.as_secs_f64())
        })
    }

    async fn exchange(&self, client: &mut Client, requests: &[Due]) -> io::Result<()> {
        for request in requests {
            let number = u32::try_from(request.number).map_err(io::Error::other)?;
            (self.command)(number, &mut client.random, &mut client.connection);
        }
        client.connection.flush().await?;
        for _ in requests {
            let reply = client.connection.receive().await?;
            if !(self.is_right)(&reply) {
                return Err(io::Error::other(format!("a wrong reply: {reply:?}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use neokv_resp::client::Value;

    use super::Crowd;
    use crate::process::Server;

    #[test]
    fn every_command_is_sent_once_and_its_reply_looked_at() {
        let server = Server::redis(&[]).unwrap();
        let crowd = Crowd {
            clients: 3,
            pipeline: 7,
            requests: 100,
            seed: 1,
            command: &|number, _, connection| {
                connection.queue(&["APPEND", &number.to_string(), "x"])
            },
            is_right: |reply| *reply == Value::Integer(1),
        };
        assert!(crowd.run(&server).unwrap() > 0.0);
        assert_eq!(server.connect().unwrap().words("DBSIZE").unwrap(), Value::Integer(100));
        // The same once more appends to what is there.
        assert!(crowd.run(&server).is_err());
    }
}
