//! And not from a number.

use fence_runtime::FenceToken;

fn token(number: i64) -> FenceToken {
    number.into()
}

fn main() {}
