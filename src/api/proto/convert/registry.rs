//! Conversions of the registry's calls. Each command (write) and each question (read) has its own request, with items
//! as JSON.

use std::str::FromStr;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::v1;
use crate::{
    Error, Result,
    model::{
        json::parsed,
        registry::{Command, Defaults, Items, Part, Question, Repository, Settings},
        update_mask::{Maskable, UpdateMask},
    },
};

/// Replaces 0, which is how proto3 encodes an unset number, by `default`.
fn or_default<T: Default + PartialEq>(wire: T, default: T) -> T {
    if wire == T::default() { default } else { wire }
}

fn repository(name: &str) -> Result<Repository> {
    Repository::from_str(name).map_err(|rule| Error::invalid("repository", name, rule))
}

/// Parses settings, or a single member `defaults` with the defaults for contracts.
fn configure(json: &str, mask: &UpdateMask) -> Result<Command> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct DefaultsOnly {
        defaults: Defaults,
    }
    let members: Map<String, Value> = parsed("settings_json", json)?;
    match members.contains_key("defaults") {
        true if *mask != UpdateMask::ALL => Err(Error::invalid("update_mask", "", "must be empty with defaults")),
        true => parsed("settings_json", json).map(|DefaultsOnly { defaults }| Command::SetDefaults(defaults)),
        false => parsed::<Settings>("settings_json", json)?.masked(mask).map(Command::Configure),
    }
}

/// A request that changes the registry.
pub trait Commands: Sized {
    /// The attempt, the name of the change's author, and the command. Errors: `InvalidArgument`.
    fn command(self) -> Result<(Option<v1::Attempt>, String, Command)>;
}

/// A request that reads from the registry.
pub trait Questions: Sized {
    /// The read options, and the question. Errors: `InvalidArgument`.
    fn question(self) -> Result<(Option<v1::ReadOptions>, Question)>;
}

macro_rules! commands {
    ($($request:ident { $($field:ident),* } => $command:expr;)*) => {$(
        impl Commands for v1::$request {
            fn command(self) -> Result<(Option<v1::Attempt>, String, Command)> {
                let Self { attempt, by, $($field),* } = self;
                Ok((attempt, by, $command))
            }
        }
    )*};
}

macro_rules! questions {
    ($($request:ident { $($field:ident),* } => $question:expr;)*) => {$(
        impl Questions for v1::$request {
            fn question(self) -> Result<(Option<v1::ReadOptions>, Question)> {
                let Self { read, $($field),* } = self;
                Ok((read, $question))
            }
        }
    )*};
}

commands! {
    PushContractRequest { contract, how_json } => Command::Push { contract, how: parsed("how_json", &how_json)? };
    CreateRegistryItemRequest { repository, item_json } =>
        Command::Create { repository: self::repository(&repository)?, item: item_json };
    ActOnRegistryItemRequest { repository, id, action_json } =>
        Command::Act { repository: self::repository(&repository)?, id, action: action_json };
    DeleteRegistryItemRequest { repository, id } => Command::Delete { repository: self::repository(&repository)?, id };
    ConfigureRegistryRequest { settings_json, update_mask } => configure(&settings_json, &UpdateMask(update_mask))?;
    RebuildCatalogRequest {} => Command::Rebuild;
}

questions! {
    GetRegistryItemRequest { repository, id } => Question::Get { repository: self::repository(&repository)?, id };
    ListRegistryItemsRequest { repository, filter_json, limit, offset } => {
        let part = Part { limit: or_default(limit, Part::default().limit), offset };
        Question::List { repository: self::repository(&repository)?, filter: filter_json, part }
    };
    SearchContractsRequest { words, filter_json, limit } => {
        let filter = parsed("filter_json", &filter_json)?;
        Question::Search { words, filter, limit: or_default(limit, Part::default().limit) }
    };
    DiffContractRequest { id, from, to } => Question::Diff { id, from, to };
    GetValidationStatisticsRequest { contract_id, days } => Question::Statistics { contract_id, days: or_default(days, 30) };
    GetRegistrySettingsRequest {} => Question::Settings;
}

read_response!(RegistryItems, Items, |Items { items, total }| Self { items_json: items, total });

impl From<v1::RegistryItems> for Items {
    fn from(v1::RegistryItems { items_json: items, total, .. }: v1::RegistryItems) -> Self {
        Self { items, total }
    }
}
