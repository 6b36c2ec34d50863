// Outboxsender runs the node a of the mesh "mesh", and publishes through an outbox until it is killed. Publications have no IDs, so
// one that is sent twice arrives twice. Each has the content NAME-SENDER NUMBER, which is printed once the outbox has accepted it.
//
// usage: outboxsender ENDPOINT DIRECTORY NAME
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"meshstore"
)

const senders = 4

func main() {
	client, err := meshstore.NewClient(meshstore.Config{Endpoints: []string{os.Args[1]}})
	if err != nil {
		log.Fatal(err)
	}
	options := meshstore.EngineOptions{Outbox: os.Args[2]}
	options.OnRefused = func(refused meshstore.RefusedMail) { log.Fatal(refused.Reason) }
	engine, err := client.EngineRunner(meshstore.EngineConfig{Mesh: "mesh", Node: "a"}, options)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	for sender := 0; sender < senders; sender++ {
		go publish(ctx, engine, fmt.Sprint(os.Args[3], "-", sender))
	}
	log.Fatal(engine.Run(ctx, func(context.Context, *meshstore.Delivery) error { return nil }))
}

func publish(ctx context.Context, engine *meshstore.EngineRunner, sender string) {
	for number := 0; ; number++ {
		content := fmt.Sprint(sender, " ", number)
		if _, err := engine.Publish(ctx, "readings", []byte(content)); err != nil {
			log.Fatal(err)
		}
		fmt.Println(content)
		// This bounds the mail of a test on a disk whose syncs take no time.
		time.Sleep(time.Millisecond)
	}
}
