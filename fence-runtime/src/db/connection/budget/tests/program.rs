//! Programs of nested and concurrent reads and transactions, and their generator.

use std::time::Duration;

use fastrand::Rng;

#[derive(Clone, Debug)]
pub(super) enum Code {
    /// A statement of this many milliseconds, in the enclosing transactions if there are any.
    Work(u64),
    /// The enclosing transactions are idle for this many milliseconds.
    Wait(u64),
    /// Opens this many reads at once, and holds them during the code.
    Reads(usize, Box<Code>),
    /// `ctx.transaction`, with the code in its closure.
    Transaction(Box<Code>),
    /// `ctx.begin`, the code, and a commit.
    Begin(Box<Code>),
    Sequence(Vec<Code>),
    Concurrent(Vec<Code>),
    /// A loop over `buffer_unordered`, whose items are not polled during its body.
    Buffered {
        at_once: usize,
        items: Vec<Code>,
        body: Box<Code>,
    },
    /// A second branch commits every two seconds until the code ends.
    WithHeartbeat(Box<Code>),
    /// The job awaits another job.
    NestedRun(Box<Code>),
}

/// Jobs, each with the delay before its start.
pub(super) type Program = Vec<(Duration, Code)>;

pub(super) fn read(code: Code) -> Code {
    Code::Reads(1, code.into())
}

pub(super) fn transaction(code: Code) -> Code {
    Code::Transaction(code.into())
}

pub(super) fn begin(code: Code) -> Code {
    Code::Begin(code.into())
}

pub(super) fn repeat(times: usize, code: Code) -> Code {
    Code::Sequence(vec![code; times])
}

/// A read with a transaction of one second for each row.
pub(super) fn stream(rows: usize) -> Code {
    read(repeat(rows, transaction(Code::Work(1000))))
}

pub(super) fn tenants(count: usize, code: Code) -> Program {
    vec![(Duration::ZERO, code); count]
}

/// The same program with `ctx.begin` in place of each closure.
pub(super) fn without_closures(mut program: Program) -> Program {
    for (_, code) in &mut program {
        code.remove_closures();
    }
    program
}

impl Code {
    fn remove_closures(&mut self) {
        match self {
            Self::Work(_) | Self::Wait(_) => {}
            Self::Buffered { items, body, .. } => {
                items.iter_mut().for_each(Self::remove_closures);
                body.remove_closures();
            }
            Self::Transaction(code) => {
                code.remove_closures();
                *self = Self::Begin(code.clone());
            }
            Self::Reads(_, code)
            | Self::Begin(code)
            | Self::WithHeartbeat(code)
            | Self::NestedRun(code) => code.remove_closures(),
            Self::Sequence(parts) | Self::Concurrent(parts) => {
                parts.iter_mut().for_each(Self::remove_closures)
            }
        }
    }

    /// The most connections that this code can want at once.
    pub(super) fn demand(&self) -> usize {
        match self {
            Self::Work(_) | Self::Wait(_) => 0,
            Self::Reads(count, code) => count + code.demand(),
            Self::Transaction(code) | Self::Begin(code) | Self::WithHeartbeat(code) => {
                1 + code.demand()
            }
            Self::Sequence(parts) => parts.iter().map(Self::demand).max().unwrap_or(0),
            Self::Concurrent(parts) => parts.iter().map(Self::demand).sum(),
            Self::NestedRun(code) => code.demand(),
            Self::Buffered { at_once, items, body } => at_once * items[0].demand() + body.demand(),
        }
    }
}

/// One to three kinds of job, each for up to six tenants. Some programs also have a long queue.
pub(super) fn generate(seed: u64) -> Program {
    let rng = &mut Rng::with_seed(seed);
    let mut program = Program::new();
    for _ in 0..rng.u8(1..=3) {
        let code = code(rng, 3, false);
        let spread = [1, 3000][usize::from(rng.bool())];
        for _ in 0..[1, 1, 2, 3, 4, 6][usize::from(rng.u8(..6))] {
            program.push((Duration::from_millis(rng.u64(..spread)), code.clone()));
        }
    }
    if rng.u8(..8) == 0 {
        let batches = repeat(2, transaction(Code::Work(rng.u64(1..9000))));
        program.extend(vec![(Duration::from_millis(rng.u64(..2000)), batches); 30]);
    }
    program
}

/// Statements in a transaction are short, because a wait for one is limited to a timeout.
fn code(rng: &mut Rng, depth: u8, is_in_transaction: bool) -> Code {
    if depth == 0 {
        let longest = if is_in_transaction || rng.u8(..4) > 0 { 1500 } else { 100_000 };
        return Code::Work(rng.u64(1..longest));
    }
    let inner = |rng: &mut Rng| code(rng, depth - 1, is_in_transaction);
    match rng.u8(..16) {
        0..=3 => read(inner(rng)),
        4 => Code::Reads(2, inner(rng).into()),
        5..=7 => transaction(code(rng, depth - 1, true)),
        8 => Code::Sequence(vec![inner(rng), inner(rng)]),
        9 => repeat(3, inner(rng)),
        10 => Code::Concurrent(vec![inner(rng), inner(rng)]),
        11 => Code::Concurrent(vec![inner(rng); rng.u8(2..6).into()]),
        12 => Code::WithHeartbeat(inner(rng).into()),
        13 => Code::NestedRun(inner(rng).into()),
        14 if !is_in_transaction => stream(rng.u8(2..70).into()),
        _ => code(rng, 0, is_in_transaction),
    }
}
