//! Database type names and their synonyms.

/// Different SQL names of the same type. The last one is used for comparisons.
const SYNONYMS: [&[&str]; 12] = [
    &["character varying", "varchar"],
    &["character", "char"],
    &["int", "int4", "integer"],
    &["int2", "smallint"],
    &["int8", "bigint"],
    &["dec", "numeric", "decimal"],
    &["bool", "boolean"],
    &["float4", "real"],
    &["float8", "double precision", "double"],
    &["timestamp without time zone", "timestamp"],
    &["timestamp with time zone", "timestamptz"],
    &["time without time zone", "time"],
];
/// Kinds of schemas that are read in the same way.
const READ_COMPATIBLE: [&str; 3] = ["table", "view", "materialized view"];

/// Normalises a type name for comparisons: `Character Varying ( 20 )` becomes `varchar(20)`.
pub(super) fn normalize(name: &str) -> String {
    let name = name.to_lowercase();
    let (word, rest) = name.split_once('(').map_or((name.as_str(), None), |(word, rest)| (word, Some(rest)));
    let word = word.split_whitespace().collect::<Vec<_>>().join(" ");
    let word = SYNONYMS
        .iter()
        .find(|all| all.contains(&word.as_str()))
        .and_then(|all| all.last())
        .map_or(word, |one| (*one).into());
    let rest: String = rest.unwrap_or_default().split_whitespace().collect();
    if rest.is_empty() { word } else { format!("{word}({rest}") }
}

/// Whether readers of one kind of schema can read the other as well.
pub(super) fn is_read_compatible(one: &str, other: &str) -> bool {
    let one = one.to_lowercase();
    let other = other.to_lowercase();
    one == other || (READ_COMPATIBLE.contains(&one.as_str()) && READ_COMPATIBLE.contains(&other.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synonyms_of_a_type_are_equivalent() {
        for (one, other) in [
            ("VARCHAR(20)", "character varying ( 20 )"),
            ("INT", "integer"),
            ("numeric(10, 2)", "DECIMAL(10,2)"),
            ("timestamp  with time zone", "TimestampTZ"),
        ] {
            assert_eq!(normalize(one), normalize(other));
        }
        for (one, other) in [("varchar(20)", "varchar(10)"), ("varchar(20)", "varchar"), ("bigint", "string")] {
            assert_ne!(normalize(one), normalize(other));
        }
        assert!(is_read_compatible("Table", "view") && !is_read_compatible("table", "topic"));
    }
}
