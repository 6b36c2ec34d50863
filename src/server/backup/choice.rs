//! Chooses the backup that is meant if a user names only a location.
//!
//! Among several clusters it never guesses. A node that is started without its data forms a new cluster and backs it up at once,
//! so after a disaster the latest backup in a location may well be an empty one.

use std::collections::BTreeMap;

use super::Name;

/// The backup with the highest revision, regardless of timestamps. `cluster` is an id, or at least its first eight digits.
///
/// Errors: there is none, or no `cluster` chooses among several. The text completes a sentence that begins with the location.
pub(super) fn newest(names: &[Name], cluster: Option<&str>) -> Result<Name, String> {
    let mut ascending: Vec<&Name> = names.iter().collect();
    ascending.sort_by_key(|name| (name.revision(), *name));
    let newest_of_each: BTreeMap<&str, &Name> = ascending.into_iter().map(|name| (name.cluster(), name)).collect();
    let matches = |name: &&Name| cluster.is_none_or(|cluster| cluster.starts_with(name.cluster()));
    let matching: Vec<&Name> = newest_of_each.values().copied().filter(matches).collect();
    let line = |name: &&Name| format!("\n  --cluster {}  takes {name}.backup", name.cluster());
    let choices: String = newest_of_each.values().map(line).collect();
    match (matching.as_slice(), cluster) {
        ([name], _) => Ok((*name).clone()),
        _ if names.is_empty() => Err("has no backup".into()),
        (_, Some(cluster)) => Err(format!("has no backup of cluster {cluster}. Choose another:{choices}")),
        (_, None) => Err(format!(
            "has backups of several clusters, and the latest may be that of a node that was started without its data. Compare \
             them with `meshstore backup list`, and choose one:{choices}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_revision_is_chosen_and_the_cluster_is_never_guessed() {
        let name = |at_ms, revision, cluster: u128| Name::new(at_ms, revision, cluster << 96).unwrap();
        // The clock was set back before the backup of revision 90.
        let names = [name(1, 90, 0xa), name(2, 80, 0xa), name(3, 1, 0xb)];
        assert_eq!(newest(&names[..2], None).unwrap(), names[0]);
        assert_eq!(newest(&names, Some("0000000a")).unwrap(), names[0]);
        assert_eq!(newest(&names, Some("0000000b000000000000000000000000")).unwrap(), names[2]);
        for (cluster, reason) in [(None, "several clusters"), (Some("0000000c"), "no backup of cluster 0000000c")] {
            let message = newest(&names, cluster).unwrap_err();
            assert!(
                message.contains(reason) && message.contains(&format!("--cluster 0000000a  takes {}", names[0])),
                "{message}"
            );
        }
        assert_eq!(newest(&[], None).unwrap_err(), "has no backup");
    }
}
