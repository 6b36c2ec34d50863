//! Expressions: compute a value from a document.

use std::{borrow::Cow, slice};

use meshstore_api::{Error, Result, model::schema::FieldType};

use super::{
    accumulator::Function,
    addends::Addends,
    budget::Budget,
    date_trunc::DateTrunc,
    pipeline::{check_member_name, members, string, unsupported},
    row::{Json, NULL, Row, Writer},
    types::{Input, Types},
};
use crate::{
    documents::json::{
        extended,
        path::{self, Path},
    },
    query::{
        json_scanner::JsonScanner,
        value::{self, Segment},
    },
};

const OPERATORS: &str = "$dateTrunc, $sum, $avg, $min, $max, $first, $last, $literal";

/// A parsed expression, with the types of its value.
pub(super) struct Expression {
    node: Node,
    pub(super) types: Types,
}

enum Node {
    Constant(String),
    /// `$$ROOT`.
    Root,
    Field(Path),
    Object(Vec<(String, Node)>),
    List(Vec<Node>),
    DateTrunc(Box<DateTrunc>, Box<Node>),
    /// A function of the elements of a list.
    Accumulate {
        function: Function,
        list: Box<Expression>,
        location: String,
        addends: Option<Addends>,
    },
}

impl Expression {
    /// Errors: `InvalidArgument` naming `location`.
    pub(super) fn parse(location: &str, text: &str, input: &Input) -> Result<Self> {
        match text.as_bytes().first() {
            Some(b'"') => match string(location, text)?.strip_prefix('$') {
                Some(name) => Self::field(location, name, input),
                None => Self::constant(location, text),
            },
            Some(b'[') => Self::list(location, text, input),
            Some(b'{') if extended::convert_value(location, text)?.is_none() => {
                match members(location, text)?.as_slice() {
                    [(name, operand)] if name.starts_with('$') => {
                        Self::operator(&format!("{location}.{name}"), name, operand, input)
                    }
                    members => Self::object(location, members, input),
                }
            }
            _ => Self::constant(location, text),
        }
    }

    /// Parses a field reference. `name` excludes the leading `$`.
    pub(super) fn field(location: &str, name: &str, input: &Input) -> Result<Self> {
        let (first, rest) = name.split_once('.').map_or((name, None), |(first, rest)| (first, Some(rest)));
        let path = match (first, rest) {
            ("$ROOT" | "$CURRENT", None) => return Ok(Self { node: Node::Root, types: input.types.clone() }),
            ("$ROOT" | "$CURRENT", Some(name)) => input.path(location, name)?,
            _ if name.starts_with('$') => return Err(unsupported(location, &format!("${first}"), "$$ROOT, $$CURRENT")),
            _ => input.path(location, name)?,
        };
        Ok(Self { types: input.types_at(&path), node: Node::Field(path) })
    }

    fn constant(location: &str, text: &str) -> Result<Self> {
        let types = if extended::is_date(text) { Types::scalar(FieldType::Datetime) } else { Types::default() };
        Ok(Self { node: Node::Constant(extended::to_plain_json(location, text)?.into()), types })
    }

    fn list(location: &str, text: &str, input: &Input) -> Result<Self> {
        let mut nodes = Vec::new();
        let mut common_types = None;
        for (position, element) in JsonScanner(text).elements().enumerate() {
            let Self { node, types } = Self::parse(&format!("{location}[{position}]"), element, input)?;
            nodes.push(node);
            common_types =
                Some(if common_types.is_none_or(|common| common == types) { types } else { Types::default() });
        }
        Ok(Self { node: Node::List(nodes), types: common_types.unwrap_or_default() })
    }

    fn object(location: &str, members: &[(String, &str)], input: &Input) -> Result<Self> {
        let mut nodes = Vec::new();
        let mut types = Types::default();
        for (name, text) in members {
            let location = format!("{location}.{name}");
            check_member_name(&location, name)?;
            let member = Self::parse(&location, text, input)?;
            types.add_member(name, member.types)?;
            nodes.push((name.clone(), member.node));
        }
        Ok(Self { node: Node::Object(nodes), types })
    }

    fn operator(location: &str, name: &str, operand: &str, input: &Input) -> Result<Self> {
        match (name, Function::named(name)) {
            ("$literal", _) => Self::constant(location, operand),
            ("$dateTrunc", _) => {
                let (truncation, date) = DateTrunc::parse(location, operand)?;
                let date = Self::parse(&format!("{location}.date"), date, input)?.node;
                Ok(Self {
                    node: Node::DateTrunc(truncation.into(), date.into()),
                    types: Types::scalar(FieldType::Datetime),
                })
            }
            (_, None | Some(Function::Push | Function::AddToSet)) => Err(unsupported(location, name, OPERATORS)),
            (_, Some(function)) => {
                // An array operand is the argument list. If there is only one argument, the function is applied to that
                // argument's elements.
                let arguments: Vec<&str> = JsonScanner(operand).elements().collect();
                let list = match arguments.as_slice() {
                    [one] => one,
                    _ if operand.starts_with('[') && matches!(function, Function::First | Function::Last) => {
                        return Err(Error::invalid(location, operand, "must have one argument"));
                    }
                    _ => operand,
                };
                let list = Box::new(Self::parse(location, list, input)?);
                let types = function.result_types(&list.types);
                let addends = Addends::of(function, location);
                Ok(Self { node: Node::Accumulate { function, list, location: location.into(), addends }, types })
            }
        }
    }

    /// Errors: `InvalidArgument` if an operator gets a value that it does not accept; any error of the budget.
    pub(super) fn evaluate<'a>(&'a self, row: &'a Row<'_>, budget: &Budget<'_>) -> Result<Json<'a>> {
        self.node.evaluate(row, budget)
    }

    /// Called after the last document. Errors: those of [`Addends::finish`].
    pub(super) fn finish(&self) -> Result<()> {
        self.node.finish()
    }

    /// The `_id` of a document's group. As in MongoDB, a missing value becomes null, even if it is the only member of
    /// an object.
    pub(super) fn group_id<'a>(&'a self, row: &'a Row<'_>, budget: &Budget<'_>) -> Result<Cow<'a, str>> {
        if let Node::Object(members) = &self.node
            && let [(name, node)] = members.as_slice()
        {
            let mut object = Writer::default();
            object.member(name, Some(&node.evaluate(row, budget)?.unwrap_or(NULL)))?;
            return Ok(object.into_object().into());
        }
        Ok(self.evaluate(row, budget)?.unwrap_or(NULL))
    }
}

impl Node {
    fn finish(&self) -> Result<()> {
        match self {
            Self::Constant(_) | Self::Root | Self::Field(_) => Ok(()),
            Self::Object(members) => members.iter().try_for_each(|(_, node)| node.finish()),
            Self::List(elements) => elements.iter().try_for_each(Self::finish),
            Self::DateTrunc(_, date) => date.finish(),
            Self::Accumulate { list, addends, .. } => {
                list.finish()?;
                addends.as_ref().map_or(Ok(()), Addends::finish)
            }
        }
    }

    fn evaluate<'a>(&'a self, row: &'a Row<'_>, budget: &Budget<'_>) -> Result<Json<'a>> {
        let value = match self {
            Self::Constant(text) => Some(text.into()),
            Self::Root => Some(row.to_json()),
            Self::Field(Path::Member(path)) => {
                let Some((first, rest)) = path.split_first() else { return Ok(None) };
                let member = row.member(first.name());
                budget.work(member.map_or(0, str::len))?;
                if member.is_none() && !rest.is_empty() && row.member(&path::to_dotted(path)).is_some() {
                    return Err(path::unescaped_dot("pipeline", path));
                }
                return member.map_or(Ok(None), |member| follow(member, rest));
            }
            Self::Field(builtin) => row.builtin(builtin),
            Self::Object(members) => {
                let mut object = Writer::default();
                for (name, node) in members {
                    let value = budget.holding(object.capacity(), || node.evaluate(row, budget))?;
                    object.member(name, value.as_deref())?;
                }
                Some(object.into_object().into())
            }
            Self::List(elements) => {
                let mut list = Writer::default();
                for node in elements {
                    let value = budget.holding(list.capacity(), || node.evaluate(row, budget))?;
                    list.element(&value.unwrap_or(NULL))?;
                }
                Some(list.into_list().into())
            }
            Self::DateTrunc(truncation, date) => match date.evaluate(row, budget)?.as_deref() {
                None | Some("null") => Some(NULL),
                Some(date) => Some(truncation.apply(date)?.into()),
            },
            Self::Accumulate { function, list, location, addends } => {
                let values = list.evaluate(row, budget)?.unwrap_or(NULL);
                accumulate(*function, &values, &list.types, location, addends.as_ref())?.map(Into::into)
            }
        };
        budget.work(value.as_deref().map_or(0, str::len))?;
        Ok(value)
    }
}

/// The value under a path. A list along the path yields a list of the values in its objects; numbers do not select elements.
fn follow<'a>(text: &'a str, path: &[Segment]) -> Result<Json<'a>> {
    let Some((first, rest)) = path.split_first() else { return Ok(Some(text.into())) };
    match text.as_bytes().first() {
        Some(b'{') => value::find(text, slice::from_ref(first)).map_or(Ok(None), |member| follow(member, rest)),
        Some(b'[') => {
            let mut list = Writer::default();
            for object in JsonScanner(text).elements().filter(|element| element.starts_with('{')) {
                if let Some(found) = follow(object, path)? {
                    list.element(&found)?;
                }
            }
            Ok(Some(list.into_list().into()))
        }
        _ => Ok(None),
    }
}

/// Applies a function to the elements of a list, or to a single value.
fn accumulate(
    function: Function,
    values: &str,
    types: &Types,
    location: &str,
    addends: Option<&Addends>,
) -> Result<Option<String>> {
    let is_list = values.starts_with('[');
    let mut elements = JsonScanner(values).elements().chain((!is_list).then_some(values));
    match function {
        Function::First | Function::Last if !is_list && values != NULL => {
            Err(Error::invalid(location, values, "must be a list in every document"))
        }
        Function::First => Ok(elements.next().map(Into::into)),
        Function::Last => Ok(elements.last().map(Into::into)),
        _ => {
            let mut accumulator = function.begin();
            let mut buffer = Vec::new();
            for element in elements {
                addends.map_or(Ok(()), |addends| addends.observe(element))?;
                accumulator.add(Some(element), types, &mut buffer)?;
            }
            accumulator.finish(types).map(Some)
        }
    }
}
