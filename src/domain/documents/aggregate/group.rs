//! `$group`: hash aggregation.

use std::{collections::HashMap, mem};

use meshstore_api::{Error, Result};

use super::{
    accumulator::{Accumulator, Function},
    addends::Addends,
    budget::OVERHEAD,
    expression::Expression,
    key,
    pipeline::{check_member_name, members, only_member, unsupported},
    row::{Row, Writer},
    stage::{Flow, Next, Stage},
    types::{Input, Types},
};
use crate::documents::json::path::ID;

const ACCUMULATORS: &str = "$sum, $avg, $min, $max, $first, $last, $push, $addToSet, $count";
/// The memory that a group uses besides its id, its key and its accumulators: its slots in two tables that may be half empty.
const GROUP_OVERHEAD: usize = 4 * OVERHEAD;

pub(super) struct Grouping {
    id: Expression,
    outputs: Vec<Output>,
    /// Maps the key of a group's id to its position in `groups`.
    positions: HashMap<Box<[u8]>, usize>,
    groups: Vec<Group>,
    key_buffer: Vec<u8>,
}

/// A field of the results.
struct Output {
    name: String,
    function: Function,
    argument: Expression,
    addends: Option<Addends>,
}

struct Group {
    id: Box<str>,
    accumulators: Box<[Accumulator]>,
}

impl Grouping {
    /// Parses the stage, and also returns the types of its results. Errors: `InvalidArgument` naming `location`.
    pub(super) fn parse(location: &str, text: &str, input: &Input) -> Result<(Self, Types)> {
        let mut id = None;
        let mut outputs = Vec::new();
        let mut types = Types::default();
        for (name, text) in members(location, text)? {
            let location = format!("{location}.{name}");
            if name == ID {
                types.add_member(ID, id.insert(Expression::parse(&location, text, input)?).types.clone())?;
            } else {
                let output = Output::parse(&location, name, text, input)?;
                types.add_member(&output.name, output.function.result_types(&output.argument.types))?;
                outputs.push(output);
            }
        }
        let rule = "must be given: what to group by, such as \"$city\", or null for one group";
        let id = id.ok_or_else(|| Error::invalid(format!("{location}.{ID}"), "", rule))?;
        Ok((Self { id, outputs, positions: HashMap::new(), groups: vec![], key_buffer: vec![] }, types))
    }
}

impl Output {
    fn parse(location: &str, name: String, text: &str, input: &Input) -> Result<Self> {
        check_member_name(location, &name)?;
        let (operator, operand) = only_member(location, text, r#"one accumulator, such as {"$sum": "$price"}"#)?;
        let location = format!("{location}.{operator}");
        let (function, operand) = match (operator.as_str(), Function::named(&operator)) {
            ("$count", _) if members(&location, operand)?.is_empty() => (Function::Sum, "1"),
            ("$count", _) => return Err(Error::invalid(location, operand, "must be {}")),
            (_, None) => return Err(unsupported(&location, &operator, ACCUMULATORS)),
            _ if operand.starts_with('[') => {
                return Err(Error::invalid(location, operand, "must be one value, not a list"));
            }
            (_, Some(function)) => (function, operand),
        };
        let argument = Expression::parse(&location, operand, input)?;
        Ok(Self { name, function, argument, addends: Addends::of(function, &location) })
    }
}

impl Group {
    fn bytes(&self) -> usize {
        GROUP_OVERHEAD + self.id.len() + self.accumulators.iter().map(Accumulator::bytes).sum::<usize>()
    }
}

impl Stage for Grouping {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        let Self { id: id_expression, outputs, positions, groups, key_buffer } = self;
        let budget = next.budget;
        let id = id_expression.group_id(row, budget)?;
        key_buffer.clear();
        key::append_json(&id, &id_expression.types, key_buffer);
        let group = match positions.get(key_buffer.as_slice()) {
            Some(position) => groups.get_mut(*position),
            None => {
                let accumulators = outputs.iter().map(|output| output.function.begin()).collect();
                let group = Group { id: id.into(), accumulators };
                budget.hold(group.bytes() + key_buffer.len())?;
                positions.insert(key_buffer.as_slice().into(), groups.len());
                groups.push(group);
                groups.last_mut()
            }
        };
        let accumulators = group.map(|group| group.accumulators.as_mut()).unwrap_or_default();
        for (Output { argument, addends, .. }, accumulator) in outputs.iter().zip(accumulators) {
            let value = argument.evaluate(row, budget)?;
            if let (Some(addends), Some(value)) = (addends, value.as_deref()) {
                addends.observe(value)?;
            }
            budget.release(accumulator.bytes());
            accumulator.add(value.as_deref(), &argument.types, key_buffer)?;
            budget.hold(accumulator.bytes())?;
        }
        Ok(Flow::Continue)
    }

    fn finish(&mut self, next: &mut Next<'_>) -> Result<()> {
        self.id.finish()?;
        for Output { argument, addends, .. } in &self.outputs {
            argument.finish()?;
            addends.as_ref().map_or(Ok(()), Addends::finish)?;
        }
        next.budget.release(mem::take(&mut self.positions).keys().map(|key| key.len()).sum());
        let mut flow = Flow::Continue;
        for group in mem::take(&mut self.groups) {
            next.budget.release(group.bytes());
            if flow == Flow::Stop {
                continue;
            }
            let mut result = Writer::default();
            result.member(ID, Some(&group.id))?;
            for (output, accumulator) in self.outputs.iter().zip(group.accumulators) {
                result.member(&output.name, Some(&accumulator.finish(&output.argument.types)?))?;
            }
            flow = next.push_computed(&result.into_object())?;
        }
        Ok(())
    }
}
