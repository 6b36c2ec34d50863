package meshstore

import "encoding/json"

// Duplicate describes a uniqueness violation: an ID, or the values of a unique index, that another document already has.
type Duplicate struct {
	// Collection is "service.collection".
	Collection string
	// Values maps each field of the index, or "_id", to its value. The values are nil if they are long, or if the caller may not
	// see them.
	Values map[string]json.RawMessage
}

// AsDuplicate returns the details of an error caused by a duplicate document ID or unique value. It returns nil for other errors.
func AsDuplicate(err error) *Duplicate { return asError(err).duplicate }

// duplicateFrom reads the metadata of an ErrorInfo. It returns nil if the metadata describes no duplicate.
func duplicateFrom(facts map[string]string) *Duplicate {
	var fields []string
	if json.Unmarshal([]byte(facts["fields"]), &fields) != nil {
		return nil
	}
	var values []json.RawMessage
	if json.Unmarshal([]byte(facts["values"]), &values) != nil || len(values) != len(fields) {
		values = make([]json.RawMessage, len(fields))
	}
	duplicate := &Duplicate{Collection: facts["collection"], Values: map[string]json.RawMessage{}}
	for i, field := range fields {
		duplicate.Values[field] = values[i]
	}
	return duplicate
}
