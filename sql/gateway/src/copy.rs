//! COPY FROM STDIN and COPY TO STDOUT. Data is streamed in chunks and never accumulated here.

use quorate_sql::session::{CopyIn, CopyOut};

use crate::connection::{Connection, ConnectionError};
use crate::io::Close;
use crate::message::{self, violation};
use crate::reply;

impl Connection {
    /// Receives data until CopyDone or CopyFail.
    ///
    /// After an error, data that the client had in flight may still arrive. The main loop ignores it.
    pub(crate) async fn copy_in(&mut self, mut copy: CopyIn) -> Result<(), ConnectionError> {
        reply::copy_in(copy.format(), copy.columns(), &mut self.io.output);
        self.io.flush_wanted = true;
        loop {
            let frame = self.io.next().await?;
            match frame.kind {
                b'd' => self.io.drive(copy.data(&mut self.session, &frame.body)).await?,
                b'c' => break,
                b'f' => {
                    let body = message::in_utf8(&frame.body, 1, self.charset()).ok();
                    let reason = body
                        .as_deref()
                        .and_then(|body| message::decode_text(body).ok())
                        .unwrap_or("the client's error message is unreadable");
                    return Err(self.io.drive(copy.fail(&mut self.session, reason)).await.into());
                }
                // The protocol requires Flush and Sync to be ignored here.
                b'H' | b'S' => {}
                b'X' => return Err(Close::Disconnected.into()),
                kind => {
                    let error = violation(format!("unexpected message type 0x{kind:02X} during COPY from stdin"));
                    return Err(Close::Fatal(error).into());
                }
            }
        }
        let tag = self.io.drive(copy.finish(&mut self.session)).await?;
        self.complete(&tag);
        Ok(())
    }

    /// Sends all data, one row per message, as the protocol guarantees.
    pub(crate) async fn copy_out(&mut self, mut copy: CopyOut) -> Result<(), ConnectionError> {
        reply::copy_out(copy.format(), copy.columns(), &mut self.io.output);
        while let Some(lines) = self.io.drive(copy.next(&mut self.session)).await? {
            for line in lines.iter() {
                reply::copy_data(line, &mut self.io.output)?;
            }
            self.io.flush_if_large().await?;
        }
        reply::copy_done(&mut self.io.output);
        self.complete(&copy.tag());
        Ok(())
    }
}
