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

// maxComparisons is how many pairs of list elements are compared in search of an edited one that has moved.
const maxComparisons = 10_000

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
func writeBack(kind reflect.Type, stored, after []byte) ([]byte, error) {
	read := reflect.New(kind).Interface()
	if json.Unmarshal(stored, read) != nil {
		return after, nil
	}
	before, err := json.Marshal(read)
	if err != nil {
		return after, nil
	}
	var m merger
	merged := m.merge(stored, before, after)
	if m.orphan != "" {
		return nil, errorf(ErrRefused, "an element of a list has the field %q, which the struct lacks, and it is unclear whether the "+
			"element was edited or replaced; add the field to the struct, or use Put", m.orphan)
	}
	return merged, nil
}

type merger struct {
	// extra names a stored member that the type does not write, and that is not null.
	extra string
	// orphan names an extra of a list element that may have been edited, but that no new element resembles.
	orphan string
}

// merge applies the differences between before and after to stored.
func (m *merger) merge(stored, before, after json.RawMessage) json.RawMessage {
	if bytes.Equal(stored, before) {
		return after
	}
	var merged any
	if objects, ok := decodeAll[map[string]json.RawMessage](stored, before, after); ok {
		merged = m.mergeObjects(objects[0], objects[1], objects[2])
	} else if lists, ok := decodeAll[[]json.RawMessage](stored, before, after); ok && len(lists[0]) == len(lists[1]) {
		merged = m.mergeLists(lists[0], lists[1], lists[2])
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

func (m *merger) mergeObjects(stored, before, after map[string]json.RawMessage) map[string]json.RawMessage {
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
			merged := m.merge(member, before[field], after[field])
			delete(after, field)
			after[name] = merged
		case before[field] == nil && after[field] == nil:
			after[name] = member
			if string(member) != "null" {
				m.extra = name
			}
		}
	}
	return after
}

// mergeLists merges each new element with the old one that it comes from.
func (m *merger) mergeLists(stored, before, after []json.RawMessage) []json.RawMessage {
	origins, gone := matchEqual(before, after)
	matchEdited(before, after, origins, gone)
	for old := range gone {
		var search merger
		search.merge(stored[old], before[old], before[old])
		if search.extra != "" && len(origins) < len(after) {
			m.orphan = search.extra
		}
	}
	for i, old := range origins {
		after[i] = m.merge(stored[old], before[old], after[i])
	}
	return after
}

// matchEqual returns the old position of each element that is unchanged, even if it has moved, and the old positions left over.
func matchEqual(before, after []json.RawMessage) (origins map[int]int, gone map[int]bool) {
	origins, gone = map[int]int{}, map[int]bool{}
	positions := map[string][]int{}
	for i, element := range before {
		if len(before) == len(after) && bytes.Equal(element, after[i]) {
			origins[i] = i
		} else {
			gone[i] = true
			positions[string(element)] = append(positions[string(element)], i)
		}
	}
	for i, element := range after {
		_, isMatched := origins[i]
		if free := positions[string(element)]; len(free) > 0 && !isMatched {
			origins[i], positions[string(element)] = free[0], free[1:]
			delete(gone, free[0])
		}
	}
	return origins, gone
}

// matchEdited matches each remaining element with one that it resembles, if that is at its position or is the only candidate.
func matchEdited(before, after []json.RawMessage, origins map[int]int, gone map[int]bool) {
	isEdit := func(old, i int) bool { return resembles(before[old], after[i], old == i && len(before) == len(after)) }
	var unmatched []int
	for i := range after {
		if _, isMatched := origins[i]; isMatched {
			continue
		}
		if len(before) == len(after) && gone[i] && isEdit(i, i) {
			origins[i] = i
			delete(gone, i)
		} else {
			unmatched = append(unmatched, i)
		}
	}
	if len(gone)*len(unmatched) > maxComparisons {
		return
	}
	sources, edits := map[int][]int{}, map[int]int{}
	for _, i := range unmatched {
		for old := range gone {
			if isEdit(old, i) {
				sources[i] = append(sources[i], old)
				edits[old]++
			}
		}
	}
	for i, candidates := range sources {
		if old := candidates[0]; len(candidates) == 1 && edits[old] == 1 {
			origins[i] = old
			delete(gone, old)
		}
	}
}

// resembles reports whether an element looks like an edit of another: an object that differs in one member, or in fewer than half
// of them. Unless it is in the other's place, it must have a member in common with it.
func resembles(old, edited json.RawMessage, isInPlace bool) bool {
	objects, ok := decodeAll[map[string]json.RawMessage](old, edited)
	if !ok {
		return isInPlace
	}
	isEqual := map[string]bool{}
	for _, object := range objects {
		for name := range object {
			isEqual[name] = bytes.Equal(objects[0][name], objects[1][name])
		}
	}
	changed := 0
	for _, equal := range isEqual {
		if !equal {
			changed++
		}
	}
	return changed <= 1 && (isInPlace || changed < len(isEqual)) || 2*changed < len(isEqual)
}
