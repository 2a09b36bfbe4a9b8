//! Matches the variants of a Rust enum with Avro's types.
//!
//! An enum stands either for a union, and its variants have the [names of the branches](Type::variant_name), or for a
//! set of symbols. serde reveals only the variants' names, so those decide. An unmatched name is not always an error:
//! `#[serde(other)]` accepts it.

use std::ptr;

use super::reader::{Item, Reader};
use super::schema::{Type, TypeId, Types};

/// What names the variant that a value is read as.
pub(super) enum Selector<'a> {
    /// The value's type. The value is the variant's content.
    Type(&'a str),
    /// The value itself, as a symbol or an index. The variant has no content.
    Value,
}

/// Returns the index of the branch that has this full name, or else of the last with this short name.
pub(super) fn branch_named(types: &Types, branches: &[TypeId], name: &str) -> Option<usize> {
    let kinds = || branches.iter().map(|id| types.get(*id));
    kinds()
        .position(|kind| kind.variant_name() == name)
        .or_else(|| kinds().rposition(|kind| has_short_name(kind, name)))
}

fn has_short_name(kind: &Type, name: &str) -> bool {
    match kind {
        Type::Decimal { .. } if name == "Decimal" => true,
        _ => kind.variant_name().rsplit('.').next() == Some(name),
    }
}

/// Selects the variant for the reader's next value. `kind` is one of `branches`, which is empty outside a union.
pub(super) fn select<'a>(
    mut reader: Reader<'a>,
    kind: &'a Type,
    branches: &[TypeId],
    variants: &[&'a str],
) -> Selector<'a> {
    let can_name_variant = matches!(
        kind,
        Type::Int("Int")
            | Type::Long("Long")
            | Type::String("String")
            | Type::Bytes(_)
            | Type::Enum(_)
    );
    if can_name_variant && branches.is_empty() {
        return Selector::Value;
    }
    let types = reader.types;
    let is_of_other_branch = |name: &str| {
        branch_named(types, branches, name)
            .is_some_and(|index| !ptr::eq(types.get(branches[index]), kind))
    };
    let find = |matches: &dyn Fn(&str) -> bool| variants.iter().copied().find(|name| matches(name));
    let by_type = find(&|name| name == kind.variant_name())
        .or_else(|| find(&|name| has_short_name(kind, name) && !is_of_other_branch(name)));
    if let Some(name) = by_type {
        return if is_symbol_too(name, kind, variants) {
            Selector::Value
        } else {
            Selector::Type(name)
        };
    }
    // In a union of several types, text and numbers are data. A field that only became nullable reads as before.
    let is_only_nullable = can_name_variant && types.is_optional(branches);
    let is_symbol = |text: &str| variants.contains(&text) && !is_of_other_branch(text);
    let by_value = match reader.item(kind) {
        Ok(Item::Symbol(_, text)) => is_symbol(text),
        Ok(Item::String(text)) => is_only_nullable && is_symbol(text),
        Ok(Item::Bytes(bytes)) => is_only_nullable && str::from_utf8(bytes).is_ok_and(is_symbol),
        // A variant for null shows that the enum stands for a union.
        Ok(Item::Int(_) | Item::Long(_)) => {
            is_only_nullable && !variants.contains(&Type::Null.variant_name())
        }
        _ => false,
    };
    if by_value {
        return Selector::Value;
    }
    Selector::Type(kind.variant_name())
}

/// Returns true if an Avro enum is named like one of its symbols, and the variants have another of them too.
fn is_symbol_too(name: &str, kind: &Type, variants: &[&str]) -> bool {
    let Type::Enum(symbols) = kind else {
        return false;
    };
    let is_symbol = |variant: &str| symbols.members.iter().any(|symbol| symbol == variant);
    is_symbol(name)
        && variants
            .iter()
            .any(|other| *other != name && is_symbol(other))
}
