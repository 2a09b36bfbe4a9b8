//! The public items that release 0.1.7 added or changed, used with its exact type. Nothing here runs: it only has to compile.
//!
//! A pattern without `..` or `_` stands for a type that callers may build with a literal or match exhaustively.
#![allow(unused, unreachable_patterns)]

/// Compiles only if the type implements these traits.
macro_rules! has {
    ($type:ty: $($traits:tt)+) => {
        const _: () = { fn it() where $type: $($traits)+ {} };
    };
}

mod keyway;
mod keyway_receipts;
