//! Finds the SQL and its bound values in what a client sends to a server.

use std::collections::HashMap;

/// The state of one connection.
pub trait Decoder: Default + 'static {
    /// The length of the first packet, if its header is complete.
    fn length(&self, unread: &[u8]) -> Option<usize>;

    /// The SQL that a packet runs. A login, a ping or a mere preparation has none.
    fn decode(&mut self, packet: &[u8]) -> Option<String>;
}

#[derive(Default)]
pub struct PgDecoder {
    has_started: bool,
    /// The text and the parameters' types, by the statement's name.
    prepared: HashMap<String, (String, Vec<i64>)>,
}

impl Decoder for PgDecoder {
    fn length(&self, unread: &[u8]) -> Option<usize> {
        // The start-up message has no tag.
        let tag = usize::from(self.has_started);
        Some(tag + u32::from_be_bytes(*unread.get(tag..)?.first_chunk()?) as usize)
    }

    fn decode(&mut self, packet: &[u8]) -> Option<String> {
        if !std::mem::replace(&mut self.has_started, true) {
            let mut fields = packet[8..].split(|byte| *byte == 0);
            let options = fields.by_ref().skip_while(|it| it != b"options").nth(1)?;
            return Some(format!("/* start-up options */ {}", text(options)));
        }
        let mut body = Reader(&packet[5..]);
        match packet[0] {
            b'Q' => Some(body.c_string()),
            b'P' => {
                let name = body.c_string();
                let sql = body.c_string();
                let types = (0..body.big_endian(2)).map(|_| body.big_endian(4)).collect();
                self.prepared.insert(name, (sql, types));
                None
            }
            b'B' => Some(self.bind(body)),
            _ => None,
        }
    }
}

impl PgDecoder {
    fn bind(&self, mut body: Reader<'_>) -> String {
        /// `bigint`, `smallint` and `int`.
        const INTEGERS: [i64; 3] = [20, 21, 23];
        /// `oid` and `oid[]`, which differ between databases.
        const OIDS: [i64; 2] = [26, 1028];
        let _portal = body.c_string();
        let (sql, types) = &self.prepared[&body.c_string()];
        let formats = body.big_endian(2);
        body.take(2 * formats as usize);
        assert_eq!(body.big_endian(2), types.len() as i64);
        let values = types.iter().map(|kind| match usize::try_from(body.big_endian(4)) {
            Ok(length) if INTEGERS.contains(kind) => body.big_endian(length).to_string(),
            Ok(length) if OIDS.contains(kind) => {
                body.take(length);
                "<id>".to_owned()
            }
            Ok(length) => literal(body.take(length)),
            Err(_) => "NULL".to_owned(),
        });
        with_values(sql, &Vec::from_iter(values))
    }
}

#[derive(Default)]
pub struct MySqlDecoder {
    /// The server's response has its ID, which the client then sends to execute it.
    latest_prepared: Option<String>,
    prepared: HashMap<u64, String>,
}

impl Decoder for MySqlDecoder {
    fn length(&self, unread: &[u8]) -> Option<usize> {
        Some(4 + (u32::from_le_bytes(*unread.first_chunk()?) & 0xff_ffff) as usize)
    }

    fn decode(&mut self, packet: &[u8]) -> Option<String> {
        const QUERY: u8 = 0x03;
        const PREPARE: u8 = 0x16;
        const EXECUTE: u8 = 0x17;
        // Only a command has the sequence number 0.
        match packet[3..] {
            // sqlx sends this after each login, also for fence's probe of a slow login.
            [0, QUERY, ref sql @ ..] if sql.starts_with(b"SET sql_mode=(SELECT CONCAT(") => None,
            [0, QUERY, ref sql @ ..] => Some(text(sql)),
            [0, PREPARE, ref sql @ ..] => {
                self.latest_prepared = Some(text(sql));
                None
            }
            [0, EXECUTE, ref body @ ..] => Some(self.execute(Reader(body))),
            _ => None,
        }
    }
}

impl MySqlDecoder {
    fn execute(&mut self, mut body: Reader<'_>) -> String {
        let id = body.little_endian(4);
        if let Some(sql) = self.latest_prepared.take() {
            self.prepared.insert(id, sql);
        }
        let sql = &self.prepared[&id];
        let outside_quotes = sql.split('\'').step_by(2);
        let count = outside_quotes.map(|part| part.matches('?').count()).sum::<usize>();
        if count == 0 {
            return with_values(sql, &[]);
        }
        let _cursor_and_iterations = body.take(5);
        let nulls = body.take(count.div_ceil(8));
        let _has_types = body.take(1);
        let types = body.take(2 * count).iter().step_by(2);
        let values = types.enumerate().map(|(at, kind)| match kind {
            _ if nulls[at / 8] & (1 << (at % 8)) != 0 => "NULL".to_owned(),
            0x01 => body.little_endian(1).to_string(),
            0x02 => body.little_endian(2).to_string(),
            0x03 => body.little_endian(4).to_string(),
            0x08 => body.little_endian(8).cast_signed().to_string(),
            _ => {
                let length = match body.little_endian(1) {
                    0xfc => body.little_endian(2),
                    0xfd => body.little_endian(3),
                    short => short,
                };
                literal(body.take(length as usize))
            }
        });
        with_values(sql, &Vec::from_iter(values))
    }
}

struct Reader<'b>(&'b [u8]);

impl<'b> Reader<'b> {
    fn take(&mut self, length: usize) -> &'b [u8] {
        self.0.split_off(..length).expect("the packet is complete")
    }

    fn c_string(&mut self) -> String {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap();
        text(&self.take(length + 1)[..length])
    }

    fn big_endian(&mut self, length: usize) -> i64 {
        let bytes = self.take(length);
        let first = i64::from(bytes[0].cast_signed());
        bytes[1..].iter().fold(first, |number, byte| (number << 8) | i64::from(*byte))
    }

    fn little_endian(&mut self, length: usize) -> u64 {
        self.take(length).iter().rfold(0, |number, byte| (number << 8) | u64::from(*byte))
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("SQL is UTF-8")
}

fn literal(bytes: &[u8]) -> String {
    // A migration's SHA-384, which on MySQL covers the database's name.
    if bytes.len() == 48 && !bytes.is_ascii() {
        return "<checksum>".to_owned();
    }
    format!("'{}'", bytes.escape_ascii().to_string().replace("\\'", "''"))
}

fn with_values(sql: &str, values: &[String]) -> String {
    format!("{sql} /* prepared, with ({}) */", values.join(", "))
}
