// Engine is a node of a mesh. It offers a service, forwards the mail of other nodes, and outlasts outages of the store.
//
//	meshstore mesh apply ../../examples/data/geant-mesh.yaml
//	go run ./examples/engine geant de1.de    # likewise for nl1.nl and be1.be
//	meshstore mailbox send --from me --to de1.de --destination be1.be hello
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	"meshstore"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: engine MESH NODE")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	client := must(meshstore.NewClient(must(meshstore.ConfigFromEnv())))
	defer client.Close()

	engine := must(client.EngineRunner(meshstore.EngineConfig{Mesh: os.Args[1], Node: os.Args[2]}, meshstore.EngineOptions{}))
	if err := engine.Advertise(meshstore.Service{Name: "greeter"}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(engine.Name(), "was", must(engine.Run(ctx, handle)))
}

func handle(ctx context.Context, delivery *meshstore.Delivery) error {
	fmt.Printf("%s got %q by way of %s\n", delivery.To, delivery.Content, delivery.From)
	if delivery.IsRequest() {
		return delivery.Reply(ctx, []byte("hello"))
	}
	return nil // acknowledges
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
