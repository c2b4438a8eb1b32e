//! Encodes a ranking for one slot of the activity history, in format 1.
//!
//! ```text
//! record  = CRC-32 of the body (u32), length of the body (u16), body
//! body    = start time (u64), minutes with data (u8), rates, row*
//! row     = text, rates, uid (u32, all ones for none), length of the details (u16), details?
//! details = number of operations (u8), (text, f32)*, (text, rates)*
//! rates   = operations, bytes read, bytes written (f32 each)
//! text    = length (u8), UTF-8
//! ```
//!
//! Numbers are little-endian. The checksum rejects a record that a crash or a concurrent write has torn.

use super::ranking::{Details, Ranking, Rates, Row, Selection};

const HEADER_BYTES: usize = 6;
const NO_USER: u32 = u32::MAX;

#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub start: u64,
    /// Number of minutes that `ranking` is the average of.
    pub minutes: u8,
    pub ranking: Ranking,
}

impl Record {
    /// Encodes the record in at most `max_bytes`. Rows are included in order, until one does not fit.
    pub fn encode(&self, max_bytes: u16) -> Vec<u8> {
        let mut body = self.start.to_le_bytes().to_vec();
        body.push(self.minutes);
        put_rates(&mut body, self.ranking.total);
        for row in self.ranking.rows.iter().filter_map(encode_row) {
            if HEADER_BYTES + body.len() + row.len() > max_bytes.into() {
                break;
            }
            body.extend(row);
        }
        [&checksum(&body)[..], &(body.len() as u16).to_le_bytes(), &body].concat()
    }

    /// Returns `None` for an unused or damaged slot.
    pub fn decode(slot: &[u8], selection: Selection<'_>) -> Option<Self> {
        let mut input = Input(slot);
        let stored_checksum = input.array()?;
        let body = input.block().filter(|body| checksum(body.0) == stored_checksum)?;
        Self::decode_body(body.0, selection)
    }

    /// Decodes the part after the header.
    pub fn decode_body(body: &[u8], selection: Selection<'_>) -> Option<Self> {
        let mut input = Input(body);
        let start = u64::from_le_bytes(input.array()?);
        let [minutes] = input.array()?;
        let mut ranking = Ranking { total: input.rates()?, rows: Vec::new() };

        while !input.0.is_empty() {
            let id = input.text()?;
            let rates = input.rates()?;
            let uid = u32::from_le_bytes(input.array()?);
            let encoded_details = input.block()?;
            if !selection.includes(id) {
                continue;
            }

            let user = if uid == NO_USER { None } else { Some(uid) };
            let details =
                if selection == Selection::WithoutDetails { None } else { encoded_details.details() };
            ranking.rows.push(Row { id: id.into(), rates, user, details });
        }
        Some(Self { start, minutes, ranking })
    }
}

/// Returns `None` if a length does not fit. Lustre's job ids have at most 128 characters, even when escaped.
fn encode_row(row: &Row) -> Option<Vec<u8>> {
    let mut details = Vec::new();
    if let Some(Details { operations, targets }) = row.details.as_deref() {
        details.push(operations.len().try_into().ok()?);
        for (name, rate) in operations {
            put_text(&mut details, name)?;
            details.extend(rate.to_le_bytes());
        }
        for (name, rates) in targets {
            put_text(&mut details, name)?;
            put_rates(&mut details, *rates);
        }
    }
    let mut out = Vec::new();
    put_text(&mut out, &row.id)?;
    put_rates(&mut out, row.rates);
    out.extend(row.user.unwrap_or(NO_USER).to_le_bytes());
    out.extend(u16::try_from(details.len()).ok()?.to_le_bytes());
    out.extend(details);
    Some(out)
}

fn put_text(out: &mut Vec<u8>, text: &str) -> Option<()> {
    out.push(text.len().try_into().ok()?);
    out.extend(text.as_bytes());
    Some(())
}

fn put_rates(out: &mut Vec<u8>, rates: Rates) {
    out.extend([rates.operations, rates.read_bytes, rates.write_bytes].map(f32::to_le_bytes).as_flattened());
}

fn checksum(body: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(body);
    crc.sum().to_le_bytes()
}

/// The bytes that have not been decoded yet.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn block(&mut self) -> Option<Self> {
        let length = u16::from_le_bytes(self.array()?);
        self.0.split_off(..usize::from(length)).map(Self)
    }

    fn text(&mut self) -> Option<&'a str> {
        let [length] = self.array()?;
        str::from_utf8(self.0.split_off(..usize::from(length))?).ok()
    }

    fn rate(&mut self) -> Option<f32> {
        self.array().map(f32::from_le_bytes)
    }

    fn rates(&mut self) -> Option<Rates> {
        Some(Rates { operations: self.rate()?, read_bytes: self.rate()?, write_bytes: self.rate()? })
    }

    fn details(mut self) -> Option<Box<Details>> {
        let mut details = Details::default();
        let [operations] = self.array()?;
        for _ in 0..operations {
            details.operations.push((self.text()?.into(), self.rate()?));
        }
        while !self.0.is_empty() {
            details.targets.push((self.text()?.into(), self.rates()?));
        }
        Some(details.into())
    }
}
