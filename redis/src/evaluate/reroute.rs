//! The outcome of a script without keys that touches a key of another Region.

use neokv_resp::Reply;

/// How a [`Reroute`] begins between stores. All releases send and expect this line.
const LINE: &str = "TRYAGAIN the script was not executed; it needs the Region of slot ";

/// The script has had no effect, and must run in the Region of this slot.
///
/// An evaluation yields only replies, so this one is a push frame, which no script can return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reroute(pub(crate) u16);

impl Reroute {
    /// The request that a reply of an evaluation stands for, if any.
    pub(crate) fn of(reply: &Reply) -> Option<Reroute> {
        let Reply::Push(parts) = reply else { return None };
        let [Reply::Integer(slot)] = parts[..] else { return None };
        slot.try_into().ok().map(Reroute)
    }

    /// The reply of an evaluation that stands for it.
    pub(crate) fn reply(self) -> Reply {
        Reply::Push(vec![Reply::Integer(self.0.into())])
    }

    /// What a client is told when the script cannot be routed again.
    pub(crate) fn error(self) -> Reply {
        Reply::error(format!("{LINE}{}", self.0))
    }

    /// What goes to another store in place of `reply`, if that differs. A script's own error is
    /// escaped, so that a script with effects cannot pass for one without and run twice.
    pub(crate) fn encode(reply: &Reply) -> Option<Reply> {
        match reply {
            Reply::Error(line) => {
                line.starts_with(LINE).then(|| Reply::error(format!("ERR {line}")))
            }
            _ => Reroute::of(reply).map(Reroute::error),
        }
    }

    /// The reply that another store has encoded.
    pub(crate) fn decode(reply: Reply) -> Reply {
        requested_slot(&reply).map_or(reply, |slot| Reroute(slot).reply())
    }
}

/// The slot by which a script without keys must be routed, if its reply asks for that. It is the
/// reply of an evaluation, or the line that a store sends for it.
pub fn requested_slot(reply: &Reply) -> Option<u16> {
    let Reply::Error(line) = reply else { return Reroute::of(reply).map(|it| it.0) };
    line.strip_prefix(LINE)?.parse().ok()
}
