//! The names that mean the same job type, as far as this process has used or registered the types.
//!
//! They are looked up by name, so that they also apply where only a stored job is at hand.

use std::{collections::BTreeMap, iter};

use parking_lot::RwLock;

/// Maps each name of a type to all its names. The present name comes first.
static NAMES: RwLock<BTreeMap<&str, Vec<&str>>> = RwLock::new(BTreeMap::new());

/// Notes the aliases of a type. `variants` are the names of its variants, if each has its own.
pub(super) fn note(name: &'static str, aliases: &[&'static str], variants: &[&'static str]) {
    let is_known = |names: &Vec<&str>| names[0] == name;
    if NAMES.read().get(name).is_some_and(is_known) {
        return;
    }

    let mut all = NAMES.write();
    for present in iter::once(&name).chain(variants) {
        let is_own =
            |alias: &&&str| **alias != *present && owner(alias, name, variants) == *present;
        let names = iter::once(present).chain(aliases.iter().filter(is_own));
        let names = Vec::from_iter(names.copied());
        all.extend(names.iter().map(|one| (*one, names.clone())));
    }
}

/// Returns the variant whose name ends like an alias, as `account.close` does like `user.close`.
/// Returns the name of the type if there is none.
fn owner(alias: &str, name: &'static str, variants: &[&'static str]) -> &'static str {
    let ends_alike = |variant: &&&str| {
        let end = variant.strip_prefix(name);
        end.is_some_and(|end| alias.ends_with(end))
    };

    let longest = variants
        .iter()
        .filter(ends_alike)
        .max_by_key(|one| one.len());
    longest.copied().unwrap_or(name)
}

/// Returns the present name of the type that has this name or alias, if it has aliases.
pub(crate) fn present(name: &str) -> Option<&'static str> {
    Some(NAMES.read().get(name)?[0])
}

/// Returns the other names of the type that has this name or alias.
pub(crate) fn others(name: &str) -> Vec<&'static str> {
    let all = NAMES.read();
    let names = all.get(name).into_iter().flatten();
    names.copied().filter(|other| *other != name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_leads_to_the_others() {
        note("bill.send", &["invoice", "invoice.send"], &[]);

        assert_eq!(others("bill.send"), ["invoice", "invoice.send"]);
        assert_eq!(others("invoice"), ["bill.send", "invoice.send"]);
        assert_eq!(present("invoice"), Some("bill.send"));
        assert!(others("bill").is_empty());
    }

    #[test]
    fn the_variants_of_an_enum_stay_apart() {
        let variants = ["acct_close", "acct_force_close", "acct_open"];
        note(
            "acct",
            &["user", "user_force_close", "user_close"],
            &variants,
        );

        assert_eq!(others("acct_close"), ["user_close"]);
        assert_eq!(others("acct_force_close"), ["user_force_close"]);
        assert_eq!(others("acct"), ["user"]);
        assert!(others("acct_open").is_empty());
    }
}
