//! A simple evaluator of filters and updates over `serde_json` values. It examines every document, and shares no code with
//! the real one.

use std::cmp::Ordering;

use meshstore_api::model::query::SortField;
use serde_json::Value as Json;

/// The values under a path; `None` where an object lacks a member.
fn collect_values<'a>(value: &'a Json, path: &[&str], into: &mut Vec<Option<&'a Json>>) {
    let Some((first, rest)) = path.split_first() else { return into.push(Some(value)) };
    match value {
        Json::Object(members) => match members.get(*first) {
            Some(member) => collect_values(member, rest, into),
            None => into.push(None),
        },
        Json::Array(elements) => {
            if let Some(element) = first.parse::<usize>().ok().and_then(|at| elements.get(at)) {
                collect_values(element, rest, into);
            }
            elements
                .iter()
                .filter(|element| element.is_object())
                .for_each(|element| collect_values(element, path, into));
        }
        _ => {}
    }
}

fn values<'a>(document: &'a Json, path: &str) -> Vec<Option<&'a Json>> {
    let mut found = Vec::new();
    collect_values(document, &path.split('.').collect::<Vec<_>>(), &mut found);
    if found.is_empty() { vec![None] } else { found }
}

/// The values that a filter finds under a path of an object, and whether the elements of a list are examined as well.
fn found_under<'a>(object: &'a Json, path: &[&str], into: &mut Vec<(Option<&'a Json>, bool)>) {
    match (object.get(path[0]), &path[1..]) {
        (None, _) => into.push((None, true)),
        (Some(member), []) => into.push((Some(member), true)),
        (Some(member @ Json::Object(_)), rest) => found_under(member, rest, into),
        (Some(Json::Array(elements)), rest) => found_among(elements, rest, into),
        (Some(_), _) => into.push((None, true)),
    }
}

fn found_among<'a>(elements: &'a [Json], path: &[&str], into: &mut Vec<(Option<&'a Json>, bool)>) {
    for (at, element) in elements.iter().enumerate() {
        if element.is_object() {
            found_under(element, path, into);
        }
        match element {
            _ if path[0] != at.to_string() => {}
            _ if path.len() == 1 => into.push((Some(element), false)),
            Json::Object(_) => found_under(element, &path[1..], into),
            Json::Array(elements) => found_among(elements, &path[1..], into),
            _ => {}
        }
    }
}

/// The position of a value's type in the order of filters and updates.
fn rank_of_mongodb(value: &Json) -> u8 {
    match value {
        Json::Null => 0,
        Json::Number(_) => 1,
        Json::String(_) => 2,
        Json::Object(_) => 3,
        Json::Array(_) => 4,
        Json::Bool(_) => 5,
    }
}

fn rank(value: &Json) -> u8 {
    match value {
        Json::Null => 0,
        Json::Bool(_) => 1,
        Json::Number(_) => 2,
        Json::String(_) => 3,
        Json::Array(_) => 4,
        Json::Object(_) => 5,
    }
}

fn relate(left: &Json, right: &Json) -> Option<Ordering> {
    match (left, right) {
        (Json::Bool(left), Json::Bool(right)) => Some(left.cmp(right)),
        (Json::Number(left), Json::Number(right)) => match (left.as_i64(), right.as_i64()) {
            (Some(left), Some(right)) => Some(left.cmp(&right)),
            _ => left.as_f64().partial_cmp(&right.as_f64()),
        },
        (Json::String(left), Json::String(right)) => Some(left.as_bytes().cmp(right.as_bytes())),
        _ => None,
    }
}

fn equal(left: &Json, right: &Json) -> bool {
    relate(left, right).map_or(left == right, |order| order == Ordering::Equal)
}

/// Whether something holds for one of the values, or for an element of a list if these are examined as well.
fn any(values: &[(Option<&Json>, bool)], holds: &dyn Fn(&Json) -> bool) -> bool {
    values.iter().any(|(value, expands_lists)| {
        let value = value.unwrap_or(&Json::Null);
        holds(value) || *expands_lists && value.as_array().is_some_and(|elements| elements.iter().any(holds))
    })
}

fn operator(name: &str, operand: &Json, values: &[(Option<&Json>, bool)]) -> bool {
    let existing = || values.iter().filter_map(|(value, _)| *value);
    let relates =
        |accepts: &dyn Fn(Ordering) -> bool| any(values, &|value| relate(value, operand).is_some_and(accepts));
    let is_listed = |value: &Json| operand.as_array().unwrap().iter().any(|one| equal(one, value));
    match name {
        "$eq" => any(values, &|value| equal(value, operand)),
        "$ne" => !any(values, &|value| equal(value, operand)),
        "$gt" => relates(&|order| order.is_gt()),
        "$gte" => relates(&|order| order.is_ge()),
        "$lt" => relates(&|order| order.is_lt()),
        "$lte" => relates(&|order| order.is_le()),
        "$in" => any(values, &is_listed),
        "$nin" => !any(values, &is_listed),
        "$exists" => existing().next().is_some() == operand.as_bool().unwrap(),
        "$size" => {
            let size = operand.as_u64().unwrap() as usize;
            existing().any(|value| value.as_array().is_some_and(|elements| elements.len() == size))
        }
        "$startsWith" => {
            any(values, &|value| value.as_str().is_some_and(|text| text.starts_with(operand.as_str().unwrap())))
        }
        "$regex" => any(values, &|value| {
            // These tests only use patterns with a fixed prefix.
            value.as_str().is_some_and(|text| text.starts_with(operand.as_str().unwrap().trim_start_matches('^')))
        }),
        "$not" => !condition(operand, values),
        "$elemMatch" => existing().filter_map(|value| value.as_array()).flatten().any(|element| {
            match operand.as_object().unwrap().keys().all(|name| name.starts_with('$')) {
                true => condition(operand, &[(Some(element), false)]),
                false => match element {
                    Json::Object(_) => matches("", element, operand),
                    Json::Array(elements) => {
                        let numbered = elements.iter().enumerate().map(|(at, one)| (at.to_string(), one.clone()));
                        matches("", &Json::Object(numbered.collect()), operand)
                    }
                    _ => false,
                },
            }
        }),
        other => panic!("{other} is not known here"),
    }
}

fn condition(condition: &Json, values: &[(Option<&Json>, bool)]) -> bool {
    match condition.as_object() {
        Some(operators) if operators.keys().any(|name| name.starts_with('$')) => {
            operators.iter().all(|(name, operand)| operator(name, operand, values))
        }
        _ => operator("$eq", condition, values),
    }
}

pub(super) fn matches(id: &str, document: &Json, filter: &Json) -> bool {
    filter.as_object().unwrap().iter().all(|(name, inner)| {
        let list = || inner.as_array().unwrap().iter();
        match name.as_str() {
            "$and" => list().all(|one| matches(id, document, one)),
            "$or" => list().any(|one| matches(id, document, one)),
            "$nor" => !list().any(|one| matches(id, document, one)),
            "$not" => !matches(id, document, inner),
            "_id" => condition(inner, &[(Some(&Json::from(id)), true)]),
            path => {
                let mut found = Vec::new();
                found_under(document, &path.split('.').collect::<Vec<_>>(), &mut found);
                condition(inner, &found)
            }
        }
    })
}

/// The sort order of two values; `None` is an empty list, which comes first.
fn sort_order(left: Option<&Json>, right: Option<&Json>) -> Ordering {
    match (left, right) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Less,
        (Some(_), None) => Ordering::Greater,
        (Some(left), Some(right)) => relate(left, right).unwrap_or_else(|| rank(left).cmp(&rank(right))),
    }
}

/// The order of two values in updates.
fn update_order(left: &Json, right: &Json) -> Ordering {
    relate(left, right).unwrap_or_else(|| rank_of_mongodb(left).cmp(&rank_of_mongodb(right)))
}

/// The value by which a document is sorted; `None`: an empty list.
fn sorted_by<'a>(document: &'a Json, path: &str, descending: bool) -> Option<&'a Json> {
    let mut all = Vec::new();
    for value in values(document, path) {
        match value {
            Some(Json::Array(elements)) if elements.is_empty() => all.push(None),
            Some(Json::Array(elements)) => all.extend(elements.iter().map(Some)),
            value => all.push(Some(value.unwrap_or(&Json::Null))),
        }
    }
    let chosen = all.into_iter().reduce(|one, other| {
        let order = sort_order(one, other);
        if (order.is_lt()) == descending && order.is_ne() { other } else { one }
    });
    chosen.unwrap_or(None)
}

/// The expected result of a query: all ids, in order.
pub(super) fn found(documents: &[(String, Json)], filter: &Json, sort: &[SortField]) -> Vec<String> {
    let mut matching: Vec<&(String, Json)> =
        documents.iter().filter(|(id, document)| matches(id, document, filter)).collect();
    matching.sort_by(|(left_id, left), (right_id, right)| {
        for SortField { field, descending } in sort {
            let order = match field.as_str() {
                "_id" => left_id.cmp(right_id),
                // All documents have the same owner.
                "_owner" => Ordering::Equal,
                field => sort_order(sorted_by(left, field, *descending), sorted_by(right, field, *descending)),
            };
            match if *descending { order.reverse() } else { order } {
                Ordering::Equal => {}
                order => return order,
            }
        }
        left_id.cmp(right_id)
    });
    matching.into_iter().map(|(id, _)| id.clone()).collect()
}

/// The value under a path, which is to be changed. Errors: another value is in the way.
fn get_mut<'a>(value: &'a mut Json, path: &[&str], create: bool) -> Result<Option<&'a mut Json>, ()> {
    let Some((first, rest)) = path.split_first() else { return Ok(Some(value)) };
    match value {
        Json::Object(members) => {
            if create && !members.contains_key(*first) {
                let new = if rest.is_empty() { Json::Null } else { Json::Object(Default::default()) };
                members.insert((*first).into(), new);
            }
            members.get_mut(*first).map_or(Ok(None), |member| get_mut(member, rest, create))
        }
        Json::Array(elements) => {
            let at: usize = first.parse().map_err(drop)?;
            while create && elements.len() <= at {
                elements.push(if elements.len() == at && !rest.is_empty() {
                    Json::Object(Default::default())
                } else {
                    Json::Null
                });
            }
            elements.get_mut(at).map_or(Ok(None), |element| get_mut(element, rest, create))
        }
        _ if create => Err(()),
        _ => Ok(None),
    }
}

/// A document after one operator. Errors: the operator cannot be applied.
pub(super) fn updated(mut document: Json, operator: &str, path: &str, operand: &Json) -> Result<Json, ()> {
    let path: Vec<&str> = path.split('.').collect();
    if operator == "$unset" {
        let (last, prefix) = path.split_last().unwrap();
        match get_mut(&mut document, prefix, false) {
            Ok(Some(Json::Object(members))) => drop(members.remove(*last)),
            Ok(Some(Json::Array(elements))) => {
                if let Some(element) = last.parse::<usize>().ok().and_then(|at| elements.get_mut(at)) {
                    *element = Json::Null;
                }
            }
            _ => {}
        }
        return Ok(document);
    }
    let existing = get_mut(&mut document, &path, false)?.cloned();
    let list = || existing.clone().map_or(Ok(vec![]), |existing| existing.as_array().cloned().ok_or(()));
    let new_value = match (operator, &existing) {
        ("$set", _) | ("$inc" | "$min" | "$max", None) => operand.clone(),
        ("$inc", Some(existing)) => (existing.as_i64().ok_or(())? + operand.as_i64().unwrap()).into(),
        ("$min", Some(existing)) if update_order(operand, existing).is_ge() => return Ok(document),
        ("$max", Some(existing)) if update_order(operand, existing).is_le() => return Ok(document),
        ("$min" | "$max", _) => operand.clone(),
        ("$addToSet", _) if list()?.iter().any(|one| equal(one, operand)) => return Ok(document),
        ("$push" | "$addToSet", _) => [list()?, vec![operand.clone()]].concat().into(),
        // `$pull` is refused as well if the path could not be created.
        ("$pull", None) if get_mut(&mut document.clone(), &path, true).is_err() => return Err(()),
        ("$pull", None) => return Ok(document),
        ("$pull", _) => list()?.into_iter().filter(|one| !equal(one, operand)).collect::<Vec<_>>().into(),
        (other, _) => panic!("{other} is not known here"),
    };
    *get_mut(&mut document, &path, true)?.unwrap() = new_value;
    Ok(document)
}

/// The included part of a value: only the paths, or all except them.
pub(super) fn projected(value: &Json, paths: &[Vec<&str>], is_inclusion: bool) -> Option<Json> {
    if paths.is_empty() || paths.iter().any(Vec::is_empty) {
        return (paths.is_empty() != is_inclusion).then(|| value.clone());
    }
    match value {
        Json::Object(members) => {
            let below = |name: &str| -> Vec<Vec<&str>> {
                paths.iter().filter(|path| path[0] == name).map(|path| path[1..].to_vec()).collect()
            };
            let left = members
                .iter()
                .filter_map(|(name, member)| Some((name.clone(), projected(member, &below(name), is_inclusion)?)));
            Some(Json::Object(left.collect()))
        }
        Json::Array(elements) => {
            let left = elements.iter().filter_map(|element| match element {
                Json::Object(_) | Json::Array(_) => projected(element, paths, is_inclusion),
                scalar => (!is_inclusion).then(|| scalar.clone()),
            });
            Some(left.collect::<Vec<_>>().into())
        }
        scalar => (!is_inclusion).then(|| scalar.clone()),
    }
}
