//! The retention policy of backups: which ones may be deleted.

use std::collections::{BTreeMap, BTreeSet};

use time::OffsetDateTime;

use super::Name;

/// How many backups of each cluster are kept: all of the last 24 hours before the newest, the last one of each of
/// `daily` days, and the last one of each of `monthly` months.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// The last backup of each of this many days is kept.
    pub daily: usize,
    /// The last backup of each of this many months is kept.
    pub monthly: usize,
}

const DAY_MS: u64 = 86_400_000;
/// How far the clock that dated a backup may be ahead of the one that prunes.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// The backups that may be deleted, oldest first. The newest of each cluster is always kept, however old it is. Days
/// without a backup do not count, so a cluster that does not run loses none.
pub fn expendable(names: &[Name], keep: Keep) -> Vec<Name> {
    let mut clusters: BTreeMap<&str, Vec<&Name>> = BTreeMap::new();
    for name in names {
        clusters.entry(name.cluster()).or_default().push(name);
    }
    let mut retained = BTreeSet::new();
    for names in clusters.values_mut() {
        names.sort_by(|a, b| b.cmp(a));
        // The backup with the highest revision is the newest, regardless of timestamps. If others have later dates, a clock was
        // wrong, and it is not known which. So the rules are applied both with and without those.
        let newest = names.iter().max_by_key(|name| (name.revision(), name.made_at_ms()));
        let newest_ms = newest.map_or(0, |newest| newest.made_at_ms());
        let not_later: Vec<&Name> = names.iter().copied().filter(|name| name.made_at_ms() <= newest_ms).collect();
        retained.extend(retained_by_date(names, keep));
        retained.extend(retained_by_date(&not_later, keep));
    }
    let mut expendable: Vec<Name> = names.iter().filter(|name| !retained.contains(name)).cloned().collect();
    expendable.sort();
    expendable
}

/// As [`expendable`], but backups dated after `now_ms` are pruned separately and never displace earlier ones. The clock that
/// dated them may have been ahead.
pub fn expendable_at(names: &[Name], keep: Keep, now_ms: u64) -> Vec<Name> {
    let is_past = |name: &Name| name.made_at_ms() <= now_ms.saturating_add(CLOCK_TOLERANCE_MS);
    let (past, future): (Vec<Name>, Vec<Name>) = names.iter().cloned().partition(is_past);
    [expendable(&past, keep), expendable(&future, keep)].concat()
}

/// The backups of one cluster that the rules keep. `names` must be sorted by date, latest first.
fn retained_by_date<'a>(names: &[&'a Name], keep: Keep) -> Vec<&'a Name> {
    let latest_ms = names.first().map_or(0, |latest| latest.made_at_ms());
    let mut retained: Vec<&Name> =
        names.iter().copied().filter(|name| latest_ms - name.made_at_ms() < DAY_MS).collect();
    retained.extend(newest_per_period(names, keep.daily, |date| (date.year(), date.ordinal())));
    retained.extend(newest_per_period(names, keep.monthly, |date| (date.year(), u16::from(u8::from(date.month())))));
    retained
}

/// The newest backup of each of the last `periods` periods that have one. `names` must be sorted newest first.
fn newest_per_period<'a>(
    names: &[&'a Name],
    periods: usize,
    period: impl Fn(OffsetDateTime) -> (i32, u16),
) -> Vec<&'a Name> {
    let mut last_period = None;
    let mut newest = Vec::new();
    for name in names {
        let seconds = i64::try_from(name.made_at_ms() / 1_000).unwrap_or(i64::MAX);
        let this_period = OffsetDateTime::from_unix_timestamp(seconds).ok().map(&period);
        if this_period != last_period {
            newest.push(*name);
            last_period = this_period;
        }
    }
    newest.truncate(periods);
    newest
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const USUAL: Keep = Keep { daily: 30, monthly: 12 };

    fn backup_at(hours: u64, cluster: u128) -> Name {
        // From the first of January 2026 on.
        Name::new(1_767_225_600_000 + hours * HOUR_MS, 1, cluster << 96).unwrap()
    }

    #[test]
    fn the_last_of_each_day_and_month_is_kept_and_all_of_the_newest_day() {
        // Every six hours for 400 days.
        let names: Vec<Name> = (0..1_600).map(|number| backup_at(number * 6, 1)).collect();
        let deleted = expendable(&names, USUAL);
        let retained: Vec<&Name> = names.iter().filter(|name| !deleted.contains(name)).collect();
        // 30 days, the other three of the last one, and the months before those days.
        let months = retained.iter().filter(|name| name.made_at_ms() < names[1_600 - 120].made_at_ms()).count();
        assert_eq!((retained.len(), months), (30 + 3 + months, 10));
        assert!(
            retained.iter().all(|name| name.to_string().contains("T180000") || *name > &names[1_595]),
            "{retained:?}"
        );
        assert!(deleted.windows(2).all(|pair| pair[0] < pair[1]), "oldest first");
    }

    #[test]
    fn a_backup_with_a_wrong_date_displaces_no_other() {
        let name = |hours: u64, revision| Name::new(1_767_225_600_000 + hours * HOUR_MS, revision, 1 << 96).unwrap();
        let keep = Keep { daily: 2, monthly: 0 };
        let correctly_dated = [name(9_000, 1), name(9_024, 2), name(9_048, 3), name(9_049, 5)];
        assert_eq!(expendable(&correctly_dated, keep), [correctly_dated[0].clone()]);
        let ahead = [correctly_dated.as_slice(), &[name(18_000, 4)]].concat();
        assert_eq!(expendable(&ahead, keep), [correctly_dated[0].clone()]);
        let newest_ahead = [correctly_dated.as_slice(), &[name(18_000, 6)]].concat();
        assert_eq!(expendable_at(&newest_ahead, keep, correctly_dated[3].made_at_ms()), [correctly_dated[0].clone()]);
        let with_backdated = [correctly_dated.as_slice(), &[name(0, 6)]].concat();
        assert_eq!(expendable(&with_backdated, keep), [correctly_dated[0].clone()]);
    }

    #[test]
    fn the_newest_backup_of_each_cluster_is_always_retained() {
        let names = [backup_at(0, 1), backup_at(100, 1), backup_at(0, 2), backup_at(9_000, 3)];
        let deleted = expendable(&names, Keep { daily: 0, monthly: 0 });
        assert_eq!(deleted, [names[0].clone()]);
        assert_eq!(expendable(&[], USUAL), []);
    }
}
