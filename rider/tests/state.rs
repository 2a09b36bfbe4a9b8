//! Tests rider state that is updated by completed records.

use keyway_rider::{CellState, StateCell, StateFault, Update};

#[derive(Clone)]
struct Sum(u64);

impl CellState for Sum {
    type Update = u64;

    fn apply(&mut self, update: &u64) {
        assert!(*update != 13, "thirteen");
        self.0 += update;
    }

    fn encode(&self, max_bytes: usize) -> Result<Option<Vec<u8>>, String> {
        Ok((max_bytes >= 8).then(|| self.0.to_be_bytes().to_vec()))
    }
}

#[test]
fn snapshot_ignores_later_updates() {
    let mut cell = StateCell::new(Sum(1));
    let before = cell.snapshot().unwrap();
    cell.apply(&Update::new(2_u64)).unwrap();
    let after = cell.snapshot().unwrap();
    assert_eq!(before.encode(8).unwrap().unwrap(), 1_u64.to_be_bytes());
    assert_eq!(after.encode(8).unwrap().unwrap(), 3_u64.to_be_bytes());
    assert_eq!(after.encode(7), Ok(None));
}

#[test]
fn failed_update_loses_the_state() {
    for (update, error) in [
        (Update::new(13_u64), StateFault::Panicked),
        (Update::new("five"), StateFault::WrongType),
    ] {
        let mut cell = StateCell::new(Sum(0));
        assert_eq!(cell.apply(&update), Err(error));
        assert!(cell.snapshot().is_none());
        assert_eq!(cell.apply(&Update::new(1_u64)), Err(StateFault::Lost));
    }
}

/// Panics when it is dropped.
struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        panic!("panic in drop");
    }
}

/// Panics with a payload that panics when it is dropped, and panics itself when it is dropped.
#[derive(Clone)]
struct PanickingState {
    _bomb: std::sync::Arc<PanicsOnDrop>,
}

impl CellState for PanickingState {
    type Update = PanicsOnDrop;

    fn apply(&mut self, _: &PanicsOnDrop) {
        std::panic::panic_any(PanicsOnDrop);
    }

    fn encode(&self, _: usize) -> Result<Option<Vec<u8>>, String> {
        Ok(None)
    }
}

#[test]
fn application_panics_are_contained() {
    let mut cell = StateCell::new(PanickingState {
        _bomb: std::sync::Arc::new(PanicsOnDrop),
    });
    let update = Update::new(PanicsOnDrop);
    assert_eq!(cell.apply(&update), Err(StateFault::Panicked));
    assert!(cell.snapshot().is_none(), "no half-updated state remains");
    drop(update);
    drop(cell);
    drop(StateCell::new(PanickingState {
        _bomb: std::sync::Arc::new(PanicsOnDrop),
    }));
}
