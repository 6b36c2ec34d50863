// Engine is a node of a mesh that carries messages hop by hop. Each hop happens exactly once.
//
// usage: engine MESH NODE [DESTINATION TEXT]
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"meshstore"
)

func main() {
	if len(os.Args) != 3 && len(os.Args) != 5 {
		log.Fatal("usage: engine MESH NODE [DESTINATION TEXT]")
	}
	ctx := context.Background()
	client := must(meshstore.ConnectConfig(ctx, must(meshstore.ConfigFromEnv())))
	engine := must(client.Join(ctx, os.Args[1], os.Args[2]))

	// A real engine measures its links, and reports them again and again.
	for _, peer := range engine.Paths().Neighbours() {
		check(engine.ReportLinks(ctx, meshstore.Link{Peer: peer, Up: true, Latency: 7 * time.Millisecond}))
	}
	if len(os.Args) == 5 {
		envelope := meshstore.Envelope{Destination: os.Args[3]}
		must(engine.SendMail(ctx, meshstore.Mail{To: engine.Name(), Content: []byte(os.Args[4]), Envelope: envelope}))
	}

	for {
		delivery := must(engine.Receive(ctx))
		destination := delivery.Envelope.Destination
		if destination == "" || destination == engine.Name() {
			fmt.Printf("%s got %q by way of %s\n", engine.Name(), delivery.Content, delivery.From)
			check(delivery.Ack(ctx))
		} else if hop, ok := engine.Paths().NextHop(destination); ok {
			check(delivery.Relay(ctx, hop))
		} else {
			check(delivery.Nack(ctx, time.Second))
		}
	}
}

// check goes on after a lost claim, since the message is then delivered again.
func check(err error) {
	if err != nil && !errors.Is(err, meshstore.ErrClaimLost) {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
