//! What transactions borrow of the overdraft: the capacity for large records beyond the buffers' limit, which is mostly idle.
//!
//! A finished record stays in memory until its transaction commits, so the capacity for such records limits the rate. The loan
//! has two parts:
//!
//! - Two thirds hold **staged records**. As far as they fit, they don't count against the buffers' limits. So the buffers fill
//!   and pause as if those records were complete, and the reserve for live partitions stays as large.
//! - One third holds **outputs**, but only while transactions are quick. On a slow link a larger transaction would time out, and a
//!   revoke would wait longer for its last commit.
//!
//! All that is lent counts towards an [overdrawn](super::buffers::Buffers::are_overdrawn) buffer, so the sum has the same bound.

use super::buffers::Capacity;
use crate::base::BufferConfig;

/// Returns the bytes that outputs may borrow.
pub(crate) fn for_outputs(limits: &BufferConfig) -> usize {
    limits.loan_bytes / 3
}

/// Returns what staged records may borrow. It has as many bytes for each record as the buffers.
pub(super) fn for_staged(limits: &BufferConfig) -> Capacity {
    let bytes = limits.loan_bytes - for_outputs(limits);
    let records = limits.total_records as f64 * bytes as f64 / limits.total_bytes.max(1) as f64;
    Capacity {
        records: records as usize,
        bytes,
    }
}

/// Returns the part of a partition's staged records, `own`, that is on loan. Each partition has the same fraction.
pub(super) fn borrowed(own: Capacity, all: Capacity, loan: Capacity) -> Capacity {
    if all.records <= loan.records && all.bytes <= loan.bytes {
        return own;
    }
    let fitting = |loan: usize, all: usize| loan as f64 / all.max(1) as f64;
    let fraction = fitting(loan.records, all.records).min(fitting(loan.bytes, all.bytes));
    Capacity {
        records: (own.records as f64 * fraction) as usize,
        bytes: (own.bytes as f64 * fraction) as usize,
    }
}

/// Returns true if a quick transaction with this many bytes shows that the link can carry the loan.
///
/// Two transactions share the outputs' own capacity, so the larger has nearly half of it when that limits the rate. A quick one
/// takes a quarter of the timeout at most, so one with half of the raised capacity would take two thirds.
pub(crate) fn is_justified_by(written_bytes: usize, limits: &BufferConfig) -> bool {
    written_bytes >= limits.output_bytes / 8 * 3
}
