// Reads and writes JSON so that a value that is read, edited and written back changes only in the edited fields.
//
// A struct may lack fields of the stored value, and may write its numbers and times differently. So its JSON before and after the
// edit is compared, and only the differences are applied to the stored text.

package meshstore

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
)

// maxSafeInteger is the largest integer whose neighbours a float64 can tell from it.
const maxSafeInteger = 1<<53 - 1

func encodeJSON(field string, value any) ([]byte, error) {
	encoded, err := json.Marshal(value)
	if err != nil {
		return nil, invalid(field, "cannot be written as JSON: %v", err)
	}
	return encoded, nil
}

// decodeJSON is like json.Unmarshal, but does not round the integers of an untyped value.
func decodeJSON(text []byte, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		return err
	}
	switch into.(type) {
	case *any, *map[string]any, *[]any:
	default:
		return nil
	}
	var exact any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&exact); err != nil {
		return err
	}
	decoded := reflect.ValueOf(into).Elem()
	if exact != nil {
		decoded.Set(reflect.ValueOf(restoreIntegers(decoded.Interface(), exact)))
	}
	return nil
}

// restoreIntegers replaces each large integer in rounded by the json.Number at the same place in exact.
func restoreIntegers(rounded, exact any) any {
	switch rounded := rounded.(type) {
	case float64:
		number, ok := exact.(json.Number)
		if ok && (rounded > maxSafeInteger || rounded < -maxSafeInteger) && !strings.ContainsAny(string(number), ".eE") {
			return number
		}
	case map[string]any:
		members, _ := exact.(map[string]any)
		for name, member := range members {
			rounded[name] = restoreIntegers(rounded[name], member)
		}
	case []any:
		items, _ := exact.([]any)
		for i, item := range items {
			rounded[i] = restoreIntegers(rounded[i], item)
		}
	}
	return rounded
}

// hasStructs reports whether a type is a struct, or is made of structs by pointers, slices, arrays and maps.
func hasStructs(kind reflect.Type) bool {
	seen := map[reflect.Type]bool{}
	for kind != nil && !seen[kind] {
		seen[kind] = true
		switch kind.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			kind = kind.Elem()
		default:
			return kind.Kind() == reflect.Struct
		}
	}
	return false
}

// writeBack returns the text to store when after, the JSON of a value of this type, replaces stored. A stored value that does not
// fit the type was not read through it, and is replaced whole.
func writeBack(kind reflect.Type, stored, after []byte) []byte {
	read := reflect.New(kind).Interface()
	if json.Unmarshal(stored, read) != nil {
		return after
	}
	before, err := json.Marshal(read)
	if err != nil {
		return after
	}
	return mergeJSON(stored, before, after)
}

// mergeJSON applies the differences between before and after to stored.
func mergeJSON(stored, before, after json.RawMessage) json.RawMessage {
	if bytes.Equal(stored, before) {
		return after
	}
	var merged any
	if objects, ok := decodeAll[map[string]json.RawMessage](stored, before, after); ok {
		merged = mergeObjects(objects[0], objects[1], objects[2])
	} else if lists, ok := decodeAll[[]json.RawMessage](stored, before, after); ok && len(lists[0]) == len(lists[1]) {
		merged = mergeLists(lists[0], lists[1], lists[2])
	} else if bytes.Equal(before, after) {
		return stored
	} else {
		return after
	}
	// This cannot fail, since all parts are valid JSON.
	encoded, _ := json.Marshal(merged)
	return encoded
}

// decodeAll fails for null, which json.Unmarshal accepts for every type.
func decodeAll[T any](texts ...json.RawMessage) (decoded []T, ok bool) {
	for _, text := range texts {
		var value *T
		if json.Unmarshal(text, &value) != nil || value == nil {
			return nil, false
		}
		decoded = append(decoded, *value)
	}
	return decoded, true
}

func mergeObjects(stored, before, after map[string]json.RawMessage) map[string]json.RawMessage {
	// encoding/json also reads a member into a field whose name differs in case.
	fields := map[string]string{}
	for name := range before {
		if _, isStored := stored[name]; !isStored {
			fields[strings.ToLower(name)] = name
		}
	}
	for name, member := range stored {
		field := name
		if other, ok := fields[strings.ToLower(name)]; ok && before[name] == nil {
			field = other
		}
		switch {
		case before[field] != nil && after[field] != nil:
			merged := mergeJSON(member, before[field], after[field])
			delete(after, field)
			after[name] = merged
		case before[field] == nil && after[field] == nil:
			after[name] = member
		}
	}
	return after
}

// mergeLists keeps the stored text of an unchanged element, even if it has moved. A changed element is merged with the old one at
// its position, provided that the list has kept its length and the old one has not moved.
func mergeLists(stored, before, after []json.RawMessage) []json.RawMessage {
	isInPlace := func(i int) bool { return len(before) == len(after) && bytes.Equal(before[i], after[i]) }
	positions := map[string][]int{}
	for i, element := range before {
		if !isInPlace(i) {
			positions[string(element)] = append(positions[string(element)], i)
		}
	}
	origins, hasMoved := map[int]int{}, map[int]bool{}
	for i, element := range after {
		if free := positions[string(element)]; len(free) > 0 && !isInPlace(i) {
			origins[i], hasMoved[free[0]] = free[0], true
			positions[string(element)] = free[1:]
		}
	}
	for i := range after {
		origin, isKnown := origins[i]
		if !isKnown && len(before) == len(after) && !hasMoved[i] {
			origin, isKnown = i, true
		}
		if isKnown {
			after[i] = mergeJSON(stored[origin], before[origin], after[i])
		}
	}
	return after
}
