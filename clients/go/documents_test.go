package meshstore_test

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"meshstore"
	. "meshstore/internal/testcluster"
	pb "meshstore/meshstorev1"
)

func TestADuplicateHasItsDetails(t *testing.T) {
	_, client := single(t)
	ctx, broker := Context(t), pb.NewBrokerClient(client)
	schema := `{"fields": {"name": {"unique": true}}}`
	Must(broker.RequestCollection(ctx, &pb.RequestCollectionRequest{Collection: "shop.users", SchemaJson: &schema}))(t)
	insert := func(document string) error {
		return ErrorOf(broker.Insert(ctx, &pb.InsertRequest{Collection: "shop.users", DocumentsJson: []string{document}}))
	}
	const misleading = `"x of a.b: {} in c.d"`
	Equal(t, insert(`{"_id": `+misleading+`, "name": `+misleading+`}`), nil)
	for _, field := range []string{"_id", "name"} {
		duplicate := meshstore.AsDuplicate(insert(`{"` + field + `": ` + misleading + `}`))
		Equal(t, duplicate.Collection, "shop.users")
		Equal(t, string(duplicate.Values[field]), misleading)
	}
	Equal(t, meshstore.AsDuplicate(insert("[]")), nil)
}

func TestGeneratedClientsAggregateAndIncrement(t *testing.T) {
	_, client := single(t)
	ctx, broker := Context(t), pb.NewBrokerClient(client)
	Must(broker.RequestCollection(ctx, &pb.RequestCollectionRequest{Collection: "shop.sales"}))(t)
	Must(broker.Insert(ctx, &pb.InsertRequest{Collection: "shop.sales", DocumentsJson: []string{`{"n": 1}`, `{"n": 2}`}}))(t)
	total := &pb.AggregateRequest{Collection: "shop.sales", PipelineJson: `[{"$group": {"_id": null, "n": {"$sum": "$n"}}}]`}
	Equal(t, Must(broker.Aggregate(ctx, total))(t).DocumentsJson, []string{`{"_id":null,"n":3}`})

	for _, sum := range []string{"2", "4"} {
		Equal(t, Must(pb.NewStorageClient(client).Increment(ctx, &pb.StorageIncrementRequest{Key: "n", ByJson: "2"}))(t).ValueJson, sum)
	}
}

func TestAFilterMeansTheSameInNamespacesAndCollections(t *testing.T) {
	var table struct {
		Values map[string]json.RawMessage
		Cases  []struct {
			Filter  json.RawMessage
			Matches []string
		}
	}
	Equal(t, json.Unmarshal(Must(os.ReadFile("../../tests/notations/filters.json"))(t), &table), nil)
	_, client := single(t)
	ctx, broker, storage := Context(t), pb.NewBrokerClient(client), pb.NewStorageClient(client)
	Must(broker.RequestCollection(ctx, &pb.RequestCollectionRequest{Collection: "shop.things"}))(t)
	for key, value := range table.Values {
		content := &pb.StorageValue{Value: &pb.StorageValue_Json{Json: string(value)}}
		Must(storage.Set(ctx, &pb.StorageSetRequest{Set: &pb.SetValue{Key: key, Value: content}}))(t)
		Must(broker.Replace(ctx, &pb.ReplaceRequest{Collection: "shop.things", Id: key, DocumentJson: string(value), Upsert: true}))(t)
	}
	for _, row := range table.Cases {
		matches := &pb.FieldCondition{Operator: pb.FilterOperator_FILTER_OPERATOR_MATCHES, ValueJson: string(row.Filter)}
		values := Must(storage.Count(ctx, &pb.StorageCountRequest{Filter: &pb.Filter{Filter: &pb.Filter_Field{Field: matches}}}))(t)
		documents := Must(broker.CountDocuments(ctx, &pb.CountDocumentsRequest{Collection: "shop.things", FilterJson: string(row.Filter)}))(t)
		format := string(row.Filter) + ": %d values, %d documents"
		Equal(t, fmt.Sprintf(format, values.Count, documents.Count), fmt.Sprintf(format, len(row.Matches), len(row.Matches)))
	}
}
