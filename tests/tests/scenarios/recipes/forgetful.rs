//! A payment provider that loses answers, and forgets each idempotency key at once.
//!
//! It finds an earlier charge by its key, but makes a repeated one again. Every example that moves
//! money runs against it, so `examples/consumer` includes this file too.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

/// The amount that the provider refuses.
pub const REFUSED: i64 = 403;
/// The amount for which the provider always fails, without a charge.
pub const UNAVAILABLE: i64 = 503;
/// The amount that the provider charges, and then never answers.
pub const HANGS: i64 = 504;
/// The amount whose charge stays pending until `end_pending`.
pub const PENDING: i64 = 202;
/// The same, but its call fails with a conflict, as if another call were making the charge.
pub const CONFLICT: i64 = 409;

#[derive(Clone, Copy)]
pub enum Answer {
    Paid,
    Refused,
    Pending,
}

#[derive(Clone, Default)]
pub struct Forgetful(Arc<Mutex<Books>>);

#[derive(Default)]
struct Books {
    /// Each key's answer and amount.
    answers: HashMap<String, (Answer, i64)>,
    charged: Vec<i64>,
    is_down: bool,
    remembers_keys: bool,
}

impl Forgetful {
    /// The amounts of all charges, sorted.
    pub fn charged(&self) -> Vec<i64> {
        let mut charged = self.0.lock().unwrap().charged.clone();
        charged.sort_unstable();
        charged
    }

    pub fn set_down(&self, is_down: bool) {
        self.0.lock().unwrap().is_down = is_down;
    }

    /// From now on, a repeat is answered without a second charge, as within the life of its key.
    pub fn remember_keys(&self) {
        self.0.lock().unwrap().remembers_keys = true;
    }

    /// Gives each pending charge this final answer.
    pub fn end_pending(&self, outcome: Answer) {
        for (answer, _) in self.0.lock().unwrap().answers.values_mut() {
            if matches!(answer, Answer::Pending) {
                *answer = outcome;
            }
        }
    }

    pub fn reset(&self) {
        *self.0.lock().unwrap() = Books::default();
    }

    pub fn find(&self, key: &str) -> Result<Option<Answer>, &'static str> {
        Ok(self.find_charge(key)?.map(|(answer, _)| answer))
    }

    /// Also returns the amount.
    pub fn find_charge(&self, key: &str) -> Result<Option<(Answer, i64)>, &'static str> {
        let books = self.0.lock().unwrap();
        if books.is_down { Err("unavailable") } else { Ok(books.answers.get(key).copied()) }
    }

    /// The answer to a charge of an odd amount is lost.
    pub async fn charge(&self, key: &str, cents: i64) -> Result<Answer, &'static str> {
        let answer = self.record(key, cents)?;
        match answer {
            Answer::Paid if cents == HANGS => std::future::pending().await,
            Answer::Paid if cents % 2 == 1 => Err("the answer is lost"),
            Answer::Pending if cents == CONFLICT => Err("409 Conflict"),
            answer => Ok(answer),
        }
    }

    fn record(&self, key: &str, cents: i64) -> Result<Answer, &'static str> {
        let mut books = self.0.lock().unwrap();
        if books.is_down || cents == UNAVAILABLE {
            return Err("unavailable");
        }
        if let Some((answer, _)) = books.answers.get(key).filter(|_| books.remembers_keys) {
            return Ok(*answer);
        }
        let answer = match cents {
            REFUSED => Answer::Refused,
            PENDING | CONFLICT => Answer::Pending,
            _ => Answer::Paid,
        };
        books.answers.insert(key.to_owned(), (answer, cents));
        if cents != REFUSED {
            books.charged.push(cents);
        }
        Ok(answer)
    }
}
