//! The external system that the outbox and the mailing call. A test can hold its responses.

use std::{
    collections::{HashMap, HashSet},
    sync::Mutex,
};

use fence_tests::stepper::Gate;

pub type Mailer = Provider;

/// The message that the provider always refuses.
pub const REFUSED: i64 = 403;
/// The message for which the provider always fails.
pub const UNAVAILABLE: i64 = 503;

pub enum PublishError {
    Refused(String),
    Other(anyhow::Error),
}

pub enum SendError {
    Refused,
    Unavailable,
}

#[derive(Default)]
pub struct Provider(Mutex<State>);

#[derive(Default)]
struct State {
    keys: HashSet<String>,
    delivered: Vec<i64>,
    dropped: Vec<i64>,
    gates: HashMap<i64, Gate>,
}

impl Provider {
    /// The next call with this message has its effect, and then waits at the gate.
    pub fn hold(&self, message: i64) -> Gate {
        let gate = Gate::new("the provider's response");
        self.0.lock().unwrap().gates.insert(message, gate.clone());
        gate
    }

    /// The messages that came with a new key, sorted.
    pub fn delivered(&self) -> Vec<i64> {
        let mut delivered = self.0.lock().unwrap().delivered.clone();
        delivered.sort_unstable();
        delivered
    }

    /// The messages that were dropped as repeats.
    pub fn dropped(&self) -> Vec<i64> {
        self.0.lock().unwrap().dropped.clone()
    }

    pub fn reset(&self) {
        *self.0.lock().unwrap() = State::default();
    }

    pub async fn publish(&self, key: &str, order: i64) -> Result<(), PublishError> {
        self.send(key, &order.to_string()).await.map_err(|error| match error {
            SendError::Refused => PublishError::Refused("no such order".to_owned()),
            SendError::Unavailable => PublishError::Other(anyhow::anyhow!("unavailable")),
        })
    }

    pub async fn send(&self, key: &str, address: &str) -> Result<(), SendError> {
        match address.parse().unwrap() {
            REFUSED => return Err(SendError::Refused),
            UNAVAILABLE => return Err(SendError::Unavailable),
            message => self.receive(key, message).await,
        }
        Ok(())
    }

    async fn receive(&self, key: &str, message: i64) {
        let gate = {
            let mut state = self.0.lock().unwrap();
            if state.keys.insert(key.to_owned()) {
                state.delivered.push(message);
            } else {
                state.dropped.push(message);
            }
            state.gates.remove(&message)
        };
        if let Some(gate) = gate {
            gate.stop().await;
        }
    }
}
