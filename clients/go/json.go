// Reads and writes JSON so that a value that is read, edited and written back changes only in the edited fields.
//
// A struct may lack fields of the stored value, and may write its numbers and times differently. So its JSON before and after the
// edit is compared, and only the differences are applied to the stored text.
//
// List elements have no identity, so they are matched by their content. Where a wrong match would move or lose a field that the
// struct lacks, the write is refused. src/client/write_back.rs has the same rules.

package meshstore

import (
	"bytes"
	"encoding/json"
	"hash/maphash"
	"reflect"
	"sort"
	"strconv"
	"strings"
)

// maxSafeInteger is the largest integer whose neighbours a float64 can tell from it.
const maxSafeInteger = 1<<53 - 1

// blanks are values that unrelated list elements often share, so that they identify none.
var blanks = map[string]bool{"null": true, "false": true, `""`: true, "[]": true, "{}": true}

var fieldSeed = maphash.MakeSeed()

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
	if m.losesElements {
		return nil, errorf(ErrRefused, "a changed list has more elements than the struct reads; use a slice, or use Put")
	}
	if m.orphan != "" {
		return nil, errorf(ErrRefused, "an element of a list has the field %q, which the struct lacks, and it is unclear whether the "+
			"element was edited, moved or replaced; add the field to the struct, or use Put", m.orphan)
	}
	return merged, nil
}

type merger struct {
	// extra names a stored member that the type does not write, and that is not null.
	extra string
	// orphan names an extra of a list element that cannot be matched with certainty.
	orphan string
	// losesElements says that a changed list has elements that the type does not read, as a short array does.
	losesElements bool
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
		m.losesElements = m.losesElements || (ok && len(lists[0]) > len(lists[1]))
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
	refuseIfExtra := func(old int) {
		var search merger
		search.merge(stored[old], before[old], before[old])
		m.orphan = orDefault(m.orphan, search.extra)
	}
	groups := groupEqual(before, after)
	origins := matchEqual(groups)
	isInOrder := keepsOrder(origins, len(after))
	for _, group := range groups {
		if group.isAmbiguous(stored, isInOrder) {
			for _, old := range group.before {
				refuseIfExtra(old)
			}
		}
	}
	if len(origins) < len(after) {
		for _, old := range matchEdited(before, after, origins) {
			refuseIfExtra(old)
		}
	}
	for i, old := range origins {
		after[i] = m.merge(stored[old], before[old], after[i])
	}
	return after
}

// equalElements holds the positions of elements that are equal as far as the struct can see, in ascending order.
type equalElements struct{ before, after []int }

func (e *equalElements) isInPlace(position int) bool {
	return hasPosition(e.before, position) && hasPosition(e.after, position)
}

// isAmbiguous reports whether it is unclear which element is which. isInOrder says that the list's unchanged elements kept their
// order.
func (e *equalElements) isAmbiguous(stored []json.RawMessage, isInOrder bool) bool {
	isInPlace, isInterchangeable := true, len(e.after) <= len(e.before)
	for _, old := range e.before {
		isInPlace = isInPlace && e.isInPlace(old)
		isInterchangeable = isInterchangeable && bytes.Equal(stored[old], stored[e.before[0]])
	}
	isShifted := isInOrder && len(e.after) == len(e.before)
	return len(e.after) > 0 && !isInPlace && !isInterchangeable && !isShifted
}

func hasPosition(sorted []int, position int) bool {
	i := sort.SearchInts(sorted, position)
	return i < len(sorted) && sorted[i] == position
}

func groupEqual(before, after []json.RawMessage) map[string]*equalElements {
	groups := map[string]*equalElements{}
	for i, element := range before {
		if groups[string(element)] == nil {
			groups[string(element)] = &equalElements{}
		}
		group := groups[string(element)]
		group.before = append(group.before, i)
	}
	for i, element := range after {
		if group := groups[string(element)]; group != nil {
			group.after = append(group.after, i)
		}
	}
	return groups
}

// matchEqual returns the old position of each unchanged element, by its new position.
func matchEqual(groups map[string]*equalElements) map[int]int {
	origins := map[int]int{}
	for _, group := range groups {
		stays := func(position int) bool { return len(group.before) != len(group.after) && group.isInPlace(position) }
		var free []int
		for _, old := range group.before {
			if !stays(old) {
				free = append(free, old)
			}
		}
		for _, i := range group.after {
			if stays(i) {
				origins[i] = i
			} else if len(free) > 0 {
				origins[i], free = free[0], free[1:]
			}
		}
	}
	return origins
}

func keepsOrder(origins map[int]int, length int) bool {
	var positions []int
	for i := 0; i < length; i++ {
		if old, ok := origins[i]; ok {
			positions = append(positions, old)
		}
	}
	return sort.IntsAreSorted(positions)
}

// matchEdited adds the origins of the elements that equal no old one. It returns the old positions whose fate is uncertain.
//
// An edit is certain if it is in place, one field differs, the others are those of no other old element, and neither version is
// as close to another changed element.
func matchEdited(before, after []json.RawMessage, origins map[int]int) (uncertain []int) {
	matched := map[int]bool{}
	for _, old := range origins {
		matched[old] = true
	}
	isGone := func(old int) bool { return old < len(before) && !matched[old] }
	hasAppeared := func(i int) bool { _, ok := origins[i]; return !ok }
	olds, news := fieldsOfAll(before), fieldsOfAll(after)
	oldIndex := indexElements(olds, func(int) bool { return true })
	goneIndex, appearedIndex := indexElements(olds, isGone), indexElements(news, hasAppeared)
	for i, edited := range news {
		if !isGone(i) || !hasAppeared(i) {
			continue
		}
		field, ok := olds[i].editedField(edited)
		if ok && oldIndex.hasOnly(i, olds[i].hashWithout(field)) &&
			goneIndex.hasOnly(i, edited.keys()...) && appearedIndex.hasOnly(i, olds[i].keys()...) {
			origins[i], matched[i] = i, true
		}
	}
	if len(origins) == len(after) {
		return nil
	}
	for old := range before {
		if isGone(old) {
			uncertain = append(uncertain, old)
		}
	}
	// Unless the write is refused, these elements have no extras, and a match only keeps the text of equal values.
	for i, edited := range news {
		if !hasAppeared(i) {
			continue
		}
		if isGone(i) && olds[i].sharesMostWith(edited) {
			origins[i] = i
		}
		for _, key := range edited.keys() {
			if similar := goneIndex[key]; hasPosition(similar, i) {
				origins[i] = i
				break
			} else if len(similar) > 0 && isGone(similar[0]) {
				origins[i] = similar[0]
			}
		}
	}
	return uncertain
}

// elementFields are the fields of a list element, for finding the elements that differ from it in one field.
type elementFields struct {
	values map[string]json.RawMessage
	// hash is the hash of all fields. It is a sum, so that one field can be taken out.
	hash uint64
}

func fieldsOfAll(elements []json.RawMessage) []elementFields {
	all := make([]elementFields, len(elements))
	for i, element := range elements {
		all[i].values = fieldValues(element)
		for name := range all[i].values {
			all[i].hash += all[i].hashField(name)
		}
	}
	return all
}

// fieldValues returns the members of an object or the items of a list. A wrapper with only one has those of its content.
func fieldValues(element json.RawMessage) map[string]json.RawMessage {
	values := map[string]json.RawMessage{}
	if objects, ok := decodeAll[map[string]json.RawMessage](element); ok {
		values = objects[0]
	} else if lists, ok := decodeAll[[]json.RawMessage](element); ok {
		for i, item := range lists[0] {
			values[strconv.Itoa(i)] = item
		}
	}
	if len(values) != 1 {
		return values
	}
	unwrapped := map[string]json.RawMessage{}
	for wrapper, content := range values {
		if content[0] != '{' && content[0] != '[' {
			return values
		}
		for name, value := range fieldValues(content) {
			unwrapped[wrapper+"."+name] = value
		}
	}
	return unwrapped
}

func (f elementFields) hashField(name string) uint64 {
	if f.values[name] == nil {
		return 0
	}
	return maphash.String(fieldSeed, name+"\x00"+string(f.values[name]))
}

func (f elementFields) hashWithout(name string) uint64 {
	return f.hash - f.hashField(name)
}

// keys returns hashes of which elements that differ in one field have one in common, in the order of the fields' names.
func (f elementFields) keys() []uint64 {
	return append(convertAll(sortedKeys(f.values), f.hashWithout), f.hash)
}

func (f elementFields) sharesMostWith(other elementFields) bool {
	shared := 0
	for name, value := range f.values {
		if bytes.Equal(value, other.values[name]) {
			shared++
		}
	}
	return 2*shared > len(f.values)
}

// editedField returns the field that differs, if it is the only one and not all of the others are blank.
func (f elementFields) editedField(edited elementFields) (field string, ok bool) {
	changed := map[string]bool{}
	hasCommonValue := false
	for _, values := range []map[string]json.RawMessage{f.values, edited.values} {
		for name, value := range values {
			if !bytes.Equal(f.values[name], edited.values[name]) {
				field, changed[name] = name, true
			} else if !blanks[string(value)] {
				hasCommonValue = true
			}
		}
	}
	return field, len(changed) == 1 && hasCommonValue
}

// elementIndex holds the positions of elements by each of their keys.
type elementIndex map[uint64][]int

func indexElements(elements []elementFields, includes func(int) bool) elementIndex {
	index := elementIndex{}
	for i, element := range elements {
		if includes(i) {
			for _, key := range element.keys() {
				index[key] = append(index[key], i)
			}
		}
	}
	return index
}

func (index elementIndex) hasOnly(position int, keys ...uint64) bool {
	for _, key := range keys {
		for _, other := range index[key] {
			if other != position {
				return false
			}
		}
	}
	return true
}
