//! Ids are strings. A number or an object that is given as an id stands for its JSON text, in a filter as in a document.

use meshstore_api::{Error, Result};

use super::{
    Matcher, Node,
    condition::Condition,
    operand::{DateType, Operand, OperandSet},
};
use crate::{
    documents::json::path::{Path, id_text},
    query::value::Value,
};

impl Matcher {
    /// Converts the operands of conditions on `_id` to strings. Errors: `InvalidArgument` for a range comparison with a
    /// number, since numbers sort differently as strings.
    pub(super) fn with_ids_as_text(mut self) -> Result<Self> {
        convert_node(&mut self.root).map(|()| self)
    }
}

fn convert_node(node: &mut Node) -> Result<()> {
    match node {
        Node::All(nodes) | Node::Any(nodes) => nodes.iter_mut().try_for_each(convert_node),
        Node::Not(node) => convert_node(node),
        Node::Field(Path::Id, conditions) => conditions.iter_mut().try_for_each(convert_condition),
        Node::Field(..) | Node::Exact(..) => Ok(()),
    }
}

fn convert_condition(condition: &mut Condition) -> Result<()> {
    let convert = |operand: &mut Operand| {
        // The planner looks an id up by its text.
        operand.date_type.take_if(|date_type| *date_type == DateType::Marked);
        if let Some(id) = id_text(&operand.value) {
            operand.value = Value::Text(id.into_bytes().into());
        }
    };
    match condition {
        Condition::Equal(operand) => convert(operand),
        Condition::In(operands) => {
            let mut converted = operands.to_vec();
            converted.iter_mut().for_each(convert);
            *operands = OperandSet::new(converted);
        }
        Condition::All(conditions) | Condition::Not(conditions) => {
            conditions.iter_mut().try_for_each(convert_condition)?
        }
        Condition::Relates(_, Operand { value: Value::Number(number), .. }) => {
            let rule = "must be compared with a string: ids are strings, so \"10\" is less than \"9\"; keep the number in a field";
            return Err(Error::invalid("filter._id", number.to_json(), rule));
        }
        Condition::Relates(_, operand) if operand.date_type == Some(DateType::Marked) => convert(operand),
        _ => {}
    }
    Ok(())
}
