//! The logs of a simulated call, with an ERC-20 style `Transfer` event for each transfer of the native currency.
//!
//! The inspector of `revm-inspectors` keeps the transfers of reverted calls, and logs none for `SELFDESTRUCT`.

use alloy_primitives::{Address, Log, U256};
use revm::Inspector;
use revm::interpreter::{CallInputs, CallOutcome, CreateInputs, CreateOutcome};
use revm_inspectors::transfer::{TRANSFER_EVENT_TOPIC, TRANSFER_LOG_EMITTER};

/// Collects logs and transfers in the order of execution.
#[derive(Debug, Default)]
pub struct TransferLogs {
    /// The logs of all frames that have not failed.
    pub logs: Vec<Log>,
    /// For each open frame, the number of logs before it.
    starts: Vec<usize>,
}

fn transfer(from: Address, to: Address, value: U256) -> Option<Log> {
    let topics = vec![TRANSFER_EVENT_TOPIC, from.into_word(), to.into_word()];
    (!value.is_zero()).then(|| Log::new_unchecked(TRANSFER_LOG_EMITTER, topics, value.to_be_bytes::<32>().into()))
}

impl TransferLogs {
    /// A frame's transfer precedes its logs, but only its end tells whether and to which address it took place.
    fn close_frame(&mut self, succeeded: bool, transfer: Option<Log>) {
        let start = self.starts.pop().unwrap_or_default();
        match transfer {
            _ if !succeeded => self.logs.truncate(start),
            Some(log) => self.logs.insert(start, log),
            None => {}
        }
    }
}

impl<C> Inspector<C> for TransferLogs {
    fn log(&mut self, _: &mut C, log: Log) {
        self.logs.push(log);
    }

    fn call(&mut self, _: &mut C, _: &mut CallInputs) -> Option<CallOutcome> {
        self.starts.push(self.logs.len());
        None
    }

    fn call_end(&mut self, _: &mut C, inputs: &CallInputs, outcome: &mut CallOutcome) {
        let value = inputs.transfer_value().unwrap_or_default();
        self.close_frame(outcome.result.is_ok(), transfer(inputs.transfer_from(), inputs.transfer_to(), value));
    }

    fn create(&mut self, _: &mut C, _: &mut CreateInputs) -> Option<CreateOutcome> {
        self.starts.push(self.logs.len());
        None
    }

    fn create_end(&mut self, _: &mut C, inputs: &CreateInputs, outcome: &mut CreateOutcome) {
        let log = outcome.address.and_then(|created| transfer(inputs.caller(), created, inputs.value()));
        self.close_frame(outcome.result.is_ok(), log);
    }

    fn selfdestruct(&mut self, contract: Address, target: Address, value: U256) {
        self.logs.extend(transfer(contract, target, value));
    }
}
