package meshstore

import (
	"encoding/json"
	"errors"
	"regexp"
)

// Duplicate is an id, or the values of a unique index, that another document has.
type Duplicate struct {
	// Collection is "service.collection".
	Collection string
	// Values has the fields of the index, or "_id". Their values are nil if they are long, or if the caller may not see them.
	Values map[string]json.RawMessage
}

// The name in the error is "ID in COLLECTION", or ends with " of COLLECTION: " and an object of the values or a list of the fields.
var (
	takenID     = regexp.MustCompile(`(?s)^(.*) in ([\w-]+\.[\w.-]+)$`)
	takenValues = regexp.MustCompile(` of ([\w-]+\.[\w.-]+):`)
)

// AsDuplicate returns the details of an error that refused a document because its id or a unique value is taken, and otherwise nil.
func AsDuplicate(err error) *Duplicate {
	var refusal *Error
	if !errors.As(err, &refusal) || refusal.Kind != ErrAlreadyExists || refusal.Resource != "document" {
		return nil
	}
	name := refusal.Name
	if match := takenID.FindStringSubmatch(name); match != nil {
		id, _ := json.Marshal(match[1])
		return &Duplicate{Collection: match[2], Values: map[string]json.RawMessage{"_id": id}}
	}
	// From the end, since ids and the names of indexes may contain anything.
	matches := takenValues.FindAllStringSubmatchIndex(name, -1)
	for i := len(matches) - 1; i >= 0; i-- {
		match := matches[i]
		if values := duplicateValues([]byte(name[match[1]:])); values != nil {
			return &Duplicate{Collection: name[match[2]:match[3]], Values: values}
		}
	}
	return nil
}

func duplicateValues(details []byte) map[string]json.RawMessage {
	values := map[string]json.RawMessage{}
	var fields []string
	if json.Unmarshal(details, &values) != nil && json.Unmarshal(details, &fields) != nil {
		return nil
	}
	for _, field := range fields {
		values[field] = nil
	}
	return values
}
