package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Apply a file with its packages and images, and wait for the outcome.
func Example() {
	ctx := context.Background()
	mesh, err := client.Connect(ctx, client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer mesh.Close()

	declared, err := mesh.Load(ctx, "web.hcl")
	if err != nil {
		log.Print(err)
		return
	}
	change, err := mesh.Apply(ctx, declared)
	if err == nil {
		_, err = change.Wait(ctx, 0)
	}
	switch failure, ok := errors.AsType[*client.ChangeError](err); {
	case err == nil:
		fmt.Println("ready:", change.Response.Versions)
	case ok && failure.Outcome == client.OutcomeRolledBack:
		fmt.Println(failure.App.App, "is back at version", failure.App.Version)
	default:
		log.Print(err)
	}
}

// Check a declaration, without an agent.
func ExampleClient_Validate() {
	mesh := client.New(client.Config{})
	web := intent.App{Name: "web"} // lacks Run
	err := mesh.Validate(context.Background(), client.Declaration{Intents: intent.Intents{Apps: []intent.App{web}}})
	fmt.Println(api.CodeOf(err))
	// Output: invalid
}

// Print each rollout that ends.
func ExampleClient_Events() {
	mesh := client.New(client.Config{})
	defer mesh.Close()

	for event, err := range mesh.Events(context.Background(), client.EventOptions{Filter: "rollout.>", Follow: true}) {
		if err != nil {
			log.Print(err)
			return
		}
		payload, _ := event.Payload() // nil for an event of a later release
		if done, ok := payload.(*events.RolloutDone); ok {
			fmt.Println(event.Subject, "runs version", done.Version)
		}
	}
}
