package meshstore_test

import (
	"encoding/json"
	"strings"
	"testing"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func TestAStructChangesOnlyItsEditedFields(t *testing.T) {
	type hop struct {
		Via string `json:"via"`
	}
	type route struct {
		Cost  int
		Price float64 `json:"price"`
		Note  string  `json:"note,omitempty"`
		Hops  []hop   `json:"hops"`
	}
	_, client := single(t)
	ctx, routes := Context(t), client.Routes()
	const stored = `{"cost":1,"hops":[{"mtu":9000,"via":"a"},{"mtu":1500,"via":"b"}],"new":true,"note":"x","price":1.10}`
	const edited = `{"cost":2,"hops":[{"mtu":1500,"via":"b"},{"mtu":9000,"via":"a"}],"new":true,"price":1.10}`

	for _, write := range []func(route) error{
		func(value route) error { return ErrorOf(routes.PutJSON(ctx, "r", &value)) },
		func(value route) error { return ErrorOf(client.Apply(ctx, routes.PutJSONOp("r", value))) },
		func(value route) error {
			return ErrorOf(client.Transact(ctx, func(tx *meshstore.Client) error { return ErrorOf(tx.Routes().PutJSON(ctx, "r", value)) }))
		},
	} {
		Must(routes.Put(ctx, "r", []byte(stored)))(t)
		var value route
		Check(t, Must(routes.Get(ctx, "r"))(t).Decode(&value))
		value.Cost, value.Note = 2, ""
		value.Hops[0], value.Hops[1] = value.Hops[1], value.Hops[0]
		Check(t, write(value))
		Equal(t, string(Must(routes.Get(ctx, "r"))(t).Value), edited)
	}

	Must(routes.Put(ctx, "r", []byte(`"of another type"`)))(t)
	Must(routes.PutJSON(ctx, "r", hop{"c"}))(t)
	Equal(t, string(Must(routes.Get(ctx, "r"))(t).Value), `{"via":"c"}`)
}

func TestAListElementKeepsItsFieldsOnlyIfItIsRecognised(t *testing.T) {
	type line struct{ Item, Count int }
	_, client := single(t)
	ctx, config := Context(t), client.Config()
	Must(config.Put(ctx, "c", []byte(`[{"Item":1,"Count":1,"note":"x"}]`)))(t)
	Fails(t, ErrorOf(config.PutJSON(ctx, "c", []line{{7, 7}})), meshstore.ErrRefused, `"note"`)
	Must(config.PutJSON(ctx, "c", []line{{1, 2}, {7, 7}}))(t)
	Equal(t, string(Must(config.Get(ctx, "c"))(t).Value), `[{"Count":2,"Item":1,"note":"x"},{"Item":7,"Count":7}]`)
}

func TestNoListElementGetsTheFieldsOfAnother(t *testing.T) {
	type item struct{ Name, N string }
	type wholeItem struct {
		Name, N string
		Extra   string `json:",omitempty"`
	}
	// "a1x b2" is two elements with a name, a number and, for the first, a field that item lacks.
	list := func(short string) []byte {
		var items []wholeItem
		for _, word := range strings.Fields(short) {
			items = append(items, wholeItem{word[:1], word[1:2], word[2:]})
		}
		return Must(json.Marshal(items))(t)
	}
	_, client := single(t)
	ctx, config := Context(t), client.Config()
	for _, c := range []struct{ stored, after, expected string }{
		{"a1x b2y c3z", "c3 a1", "c3z a1x"},
		{"a1x b2y", "c3 b2 a1", "c3 b2y a1x"},
		{"a1x b1y", "a2 b1", "a2x b1y"},
		{"a1x b1y", "a2 b2 c3", "a2x b2y c3"},
		{"a1x a1y b2z", "c3 a1 a1 b2", "c3 a1x a1y b2z"},
		{"a1x a1x", "a1", "a1x"},
		{"a1x", "a1 a1", "a1x a1"},
		{"a1 b2y", "b2 c1", "b2y c1"},
		{"a1x b1y", "c1 b1", ""},
		{"a1x b2y", "b2 c1", ""},
		{"a1x b2y", "b1", ""},
		{"a1x b2y", "b1 a2", ""},
		{"a1x", "b1 a2", ""},
		{"a1x a1y", "a1", ""},
		{"a1 a1y", "a1", ""},
		{"a1x a1y b2z", "b2 a1 a1", ""},
	} {
		Must(config.Put(ctx, "c", list(c.stored)))(t)
		var after []item
		Check(t, json.Unmarshal(list(c.after), &after))
		err := ErrorOf(config.PutJSON(ctx, "c", after))
		if c.expected == "" {
			Fails(t, err, meshstore.ErrRefused, `"Extra"`)
			c.expected = c.stored
		} else {
			Check(t, err)
		}
		var read []wholeItem
		Check(t, Must(config.Get(ctx, "c"))(t).Decode(&read))
		Equal(t, string(Must(json.Marshal(read))(t)), string(list(c.expected)))
	}
}

func TestAShortArrayDoesNotCutAList(t *testing.T) {
	_, client := single(t)
	ctx, config := Context(t), client.Config()
	Must(config.Put(ctx, "c", []byte(`{"At":[1,2,3]}`)))(t)
	type point struct{ At [2]int }
	Fails(t, ErrorOf(config.PutJSON(ctx, "c", point{[2]int{1, 5}})), meshstore.ErrRefused, "more elements")
	Must(config.PutJSON(ctx, "c", point{[2]int{1, 2}}))(t)
	Equal(t, string(Must(config.Get(ctx, "c"))(t).Value), `{"At":[1,2,3]}`)
}

func TestAMapKeepsLargeIntegers(t *testing.T) {
	_, client := single(t)
	ctx, config := Context(t), client.Config()
	Must(config.Put(ctx, "c", []byte(`{"ids":[1234567890123456789,-9007199254740993],"n":1}`)))(t)
	var value map[string]any
	Check(t, Must(config.Get(ctx, "c"))(t).Decode(&value))
	value["n"] = value["n"].(float64) + 1
	Must(config.PutJSON(ctx, "c", value))(t)
	Equal(t, string(Must(config.Get(ctx, "c"))(t).Value), `{"ids":[1234567890123456789,-9007199254740993],"n":2}`)
}

func TestDecodeFillsTheStructThatAnInterfacePointsTo(t *testing.T) {
	var account struct{ ID uint64 }
	var into any = &account
	Check(t, meshstore.Record{Value: []byte(`{"ID":1234567890123456789}`)}.Decode(&into))
	Equal(t, account.ID, 1234567890123456789)
}
