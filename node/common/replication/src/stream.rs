//! The contents of the CopyData messages after `START_REPLICATION`. Times are microseconds since 2000-01-01 UTC.

use bytes::{Buf as _, BufMut, Bytes};

use crate::{Lsn, Malformed};

/// A message of the publisher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Downstream {
    /// One message of the output plugin, with its position.
    Data(Lsn, Bytes),
    /// A keepalive.
    Keepalive {
        /// All transactions that commit before this position have been sent.
        sent: Lsn,
        /// The consumer should send a [`Status`] now.
        wants_reply: bool,
    },
}

impl Downstream {
    /// Appends the message, as sent at the time `now`.
    pub fn encode(&self, now: i64, out: &mut impl BufMut) {
        match self {
            Downstream::Data(position, data) => {
                out.put_u8(b'w');
                // As in PostgreSQL, the end of the log is given as the message's own position.
                [position.0, position.0, now.cast_unsigned()].into_iter().for_each(|field| out.put_u64(field));
                out.put_slice(data);
            }
            Downstream::Keepalive { sent, wants_reply } => {
                out.put_u8(b'k');
                out.put_u64(sent.0);
                out.put_i64(now);
                out.put_u8((*wants_reply).into());
            }
        }
    }

    /// The reverse of [`Downstream::encode`].
    pub fn decode(mut input: Bytes) -> Result<Downstream, Malformed> {
        match (input.try_get_u8()?, Lsn(input.try_get_u64()?), input.try_get_u64()?) {
            (b'k', sent, _) => Ok(Downstream::Keepalive { sent, wants_reply: input.try_get_u8()? != 0 }),
            (b'w', position, _) => input.try_get_i64().map(|_| Downstream::Data(position, input)).map_err(Into::into),
            _ => Err(Malformed),
        }
    }
}

/// A consumer's report of its progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The end of the data that it has received.
    pub written: Lsn,
    /// The acknowledgement: it will never again ask for transactions that commit before this position.
    pub flushed: Lsn,
    /// The end of the data that it has applied.
    pub applied: Lsn,
    /// The publisher should send a keepalive now.
    pub wants_reply: bool,
}

impl Status {
    /// The message, without the optional clock of the consumer.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut message = vec![b'r'];
        [self.written.0, self.flushed.0, self.applied.0, 0].into_iter().for_each(|field| message.put_u64(field));
        message.push(self.wants_reply.into());
        message
    }

    /// `None` for the feedback of a hot standby, which means nothing to a logical slot.
    pub fn decode(mut input: &[u8]) -> Result<Option<Status>, Malformed> {
        match input.try_get_u8()? {
            b'h' => return Ok(None),
            b'r' => {}
            _ => return Err(Malformed),
        }
        let mut field = || input.try_get_u64().map(Lsn);
        let (written, flushed, applied, _clock) = (field()?, field()?, field()?, field()?);
        Ok(Some(Status { written, flushed, applied, wants_reply: input.try_get_u8()? != 0 }))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn messages_round_trip_and_truncated_ones_are_refused() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            let ([written, flushed, applied], wants_reply) = (random.random::<[u64; 3]>().map(Lsn), random.random());
            let status = Status { written, flushed, applied, wants_reply };
            let bytes = status.encode();
            assert_eq!(Status::decode(&bytes), Ok(Some(status)));
            assert!((0..bytes.len()).all(|length| Status::decode(&bytes[..length]).is_err()));
            for message in
                [Downstream::Keepalive { sent: written, wants_reply }, Downstream::Data(applied, Bytes::new())]
            {
                let mut bytes = Vec::new();
                message.encode(random.random(), &mut bytes);
                let bytes = Bytes::from(bytes);
                assert!((0..bytes.len()).all(|length| Downstream::decode(bytes.slice(..length)).is_err()));
                assert_eq!(Downstream::decode(bytes), Ok(message));
            }
        }
    }
}
