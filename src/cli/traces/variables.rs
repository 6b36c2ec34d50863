//! Reads environment variables by the rules of OpenTelemetry's specification: an empty value means unset, choices are not
//! case-sensitive, and a value that cannot be used is ignored with a warning.

use std::{collections::BTreeMap, env, fmt::Display, ops::RangeInclusive, str::FromStr};

use percent_encoding::percent_decode_str;

/// The variables, and the warnings from reading them.
pub(super) struct Variables {
    values: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

impl Variables {
    pub(super) fn from_env() -> Self {
        let values = env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
        Self { values: values.collect(), warnings: Vec::new() }
    }

    #[cfg(test)]
    pub(super) fn of(values: &[(&str, &str)]) -> Self {
        let values = values.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        Self { values: values.collect(), warnings: Vec::new() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The name of the variable for an exporter setting: the traces-specific one if it is set, otherwise the generic
    /// one.
    pub(super) fn exporter_variable(&self, setting: &str) -> String {
        let traces_variable = format!("OTEL_EXPORTER_OTLP_TRACES_{setting}");
        if self.get(&traces_variable).is_some() { traces_variable } else { format!("OTEL_EXPORTER_OTLP_{setting}") }
    }

    /// Warns that a variable, or a part of it, has no effect.
    pub(super) fn ignore(&mut self, subject: impl Display, reason: impl Display) {
        self.warnings.push(format!("{subject} is ignored: {reason}"));
    }

    pub(super) fn ignore_if_set(&mut self, name: &str, reason: &str) {
        if self.get(name).is_some() {
            self.ignore(name, reason);
        }
    }

    pub(super) fn flag(&mut self, name: &str) -> bool {
        self.choice(name, &["true", "false"]) == Some("true")
    }

    /// The value of the variable, if it is one of the supported ones.
    pub(super) fn choice(&mut self, name: &str, supported: &[&'static str]) -> Option<&'static str> {
        let value = self.get(name)?.to_owned();
        self.choose(name, &value, supported)
    }

    /// The supported values in a comma-separated list.
    pub(super) fn choices(&mut self, name: &str, supported: &[&'static str]) -> Vec<&'static str> {
        self.list(name).iter().filter_map(|value| self.choose(name, value, supported)).collect()
    }

    fn choose(&mut self, name: &str, value: &str, supported: &[&'static str]) -> Option<&'static str> {
        let chosen = supported.iter().copied().find(|known| known.eq_ignore_ascii_case(value));
        if chosen.is_none() {
            self.ignore(format!("{name}={value}"), format!("meshstore supports {}", supported.join(", ")));
        }
        chosen
    }

    pub(super) fn number<T>(&mut self, name: &str, range: RangeInclusive<T>) -> Option<T>
    where
        T: FromStr + PartialOrd + Display,
    {
        let value = self.get(name)?.to_owned();
        let number = value.parse().ok().filter(|number| range.contains(number));
        if number.is_none() {
            let rule = format!("it must be a number from {} to {}", range.start(), range.end());
            self.ignore(format!("{name}={value}"), rule);
        }
        number
    }

    /// The entries of a list like `key=value,key=value`, percent-decoded; `None` for one that has another form.
    pub(super) fn pairs(&self, name: &str) -> Vec<Option<(String, String)>> {
        let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8().ok().map(String::from);
        let pair = |entry: &String| {
            let (key, value) = entry.split_once('=').filter(|(key, _)| !key.is_empty())?;
            Some((decoded(key)?, decoded(value)?))
        };
        self.list(name).iter().map(pair).collect()
    }

    fn list(&self, name: &str) -> Vec<String> {
        let entries = self.get(name).unwrap_or_default().split(',').map(str::trim);
        entries.filter(|entry| !entry.is_empty()).map(String::from).collect()
    }
}
