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
/// The message for which the provider's client panics.
pub const PANICS: i64 = 500;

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
    /// The next call with this message has its effect or fails, and then waits at the gate.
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
        let message = address.parse().unwrap();
        let response = match message {
            REFUSED => Err(SendError::Refused),
            UNAVAILABLE => Err(SendError::Unavailable),
            PANICS => panic!("the client cannot encode this address"),
            _ => Ok(()),
        };
        if response.is_ok() {
            self.receive(key, message);
        }
        let gate = self.0.lock().unwrap().gates.remove(&message);
        if let Some(gate) = gate {
            gate.stop().await;
        }
        response
    }

    fn receive(&self, key: &str, message: i64) {
        let mut state = self.0.lock().unwrap();
        if state.keys.insert(key.to_owned()) {
            state.delivered.push(message);
        } else {
            state.dropped.push(message);
        }
    }
}
