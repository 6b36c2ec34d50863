//! Semantic versions of contracts: three numbers, like 1.2.0. Each change increases one of them.

use meshstore_api::{
    Error, Result,
    model::{kind, registry::Bump},
};
use serde_json::Value;

use super::{contract::set, odcs::text};

/// The three numbers of a version.
fn parse(version: &str) -> Option<[u64; 3]> {
    let mut parts = version.split('.').map(|part| {
        let plain = part.bytes().all(|byte| byte.is_ascii_digit()) && (part == "0" || !part.starts_with('0'));
        if plain { part.parse().ok() } else { None }
    });
    let numbers = [parts.next()??, parts.next()??, parts.next()??];
    parts.next().is_none().then_some(numbers)
}

pub(super) fn bump_version(version: &str, bump: Bump) -> String {
    let [major, minor, patch] = parse(version).unwrap_or([1, 0, 0]);
    match bump {
        Bump::Major => format!("{}.0.0", major.saturating_add(1)),
        Bump::Minor => format!("{major}.{}.0", minor.saturating_add(1)),
        Bump::Patch => format!("{major}.{minor}.{}", patch.saturating_add(1)),
    }
}

/// Which number has increased between two versions; `None` if the second is not greater.
fn bump_between(before: &str, after: &str) -> Option<Bump> {
    let before = parse(before).unwrap_or_default();
    let after = parse(after)?;
    if after <= before {
        return None;
    }
    let [old_major, old_minor, _] = before;
    let [major, minor, _] = after;
    Some(match (major > old_major, minor > old_minor) {
        (true, _) => Bump::Major,
        (false, true) => Bump::Minor,
        (false, false) => Bump::Patch,
    })
}

/// The id of the record of a version.
pub(super) fn version_id(contract: &str, version: &str) -> String {
    format!("{contract}@{version}")
}

/// Checks the form of a version. Errors: `InvalidArgument`.
pub(super) fn check_version(version: &str) -> Result<()> {
    match parse(version) {
        Some(_) => Ok(()),
        None => Err(Error::invalid("version", version, "must be three numbers, like 1.2.0")),
    }
}

/// Sets the next version of a document, or checks the one that it states. Returns which number has increased. Errors:
/// `AlreadyExists`; `InvalidArgument`.
pub(super) fn next_version(
    document: &mut Value,
    id: &str,
    before: &str,
    bump: Option<Bump>,
    is_breaking: bool,
) -> Result<Bump> {
    if let Some(bump) = bump {
        let bump = if is_breaking { Bump::Major } else { bump };
        set(document, "version", bump_version(before, bump));
        return Ok(bump);
    }
    let version = text(document, "version");
    check_version(version)?;
    if version == before {
        let name = format!("{}, with other content: raise the version", version_id(id, version));
        return Err(Error::already_exists(kind::CONTRACT_VERSION, name));
    }
    match bump_between(before, version) {
        None => Err(Error::invalid(
            "version",
            version,
            format!("must be greater than {before}, the current version of the contract"),
        )),
        Some(bump) if is_breaking && bump != Bump::Major => {
            let rule =
                format!("must be at least {}, because the change is breaking", bump_version(before, Bump::Major));
            Err(Error::invalid("version", version, rule))
        }
        Some(bump) => Ok(bump),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_three_numbers_and_must_increase() {
        assert_eq!(parse("1.20.3"), Some([1, 20, 3]));
        for none in
            ["", "1", "1.2", "1.2.3.4", "v1.2.3", "1.2.x", "1.02.3", "1.2.3-beta", "1..3", "99999999999999999999.0.0"]
        {
            assert_eq!(parse(none), None, "{none}");
        }
        let all = [Bump::Patch, Bump::Minor, Bump::Major].map(|bump| (bump, bump_version("1.2.3", bump)));
        assert_eq!(all.clone().map(|(_, version)| version), ["1.2.4", "1.3.0", "2.0.0"]);
        for (bump, version) in all {
            assert_eq!(bump_between("1.2.3", &version), Some(bump));
        }
        assert_eq!(
            (bump_between("1.2.3", "1.2.3"), bump_between("1.2.3", "0.9.9"), bump_between("1.2.3", "x")),
            (None, None, None)
        );
        assert_eq!(bump_version("spring", Bump::Patch), "1.0.1");
    }
}
