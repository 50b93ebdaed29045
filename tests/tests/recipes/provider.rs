//! The external system that the outbox and the mailing call. A test can hold its responses.

use std::{
    collections::{HashMap, HashSet},
    sync::Mutex,
};

use fence_tests::stepper::Gate;

pub type Mailer = Provider;

#[expect(dead_code, reason = "the mailing handles these, but this provider accepts every call")]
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

    pub async fn pay(&self, key: &str, cents: i64) -> anyhow::Result<()> {
        self.receive(key, cents).await;
        Ok(())
    }

    pub async fn send(&self, key: &str, address: &str) -> Result<(), SendError> {
        self.receive(key, address.parse().unwrap()).await;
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
