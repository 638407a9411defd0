package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/client"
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
